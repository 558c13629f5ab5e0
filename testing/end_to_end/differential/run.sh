#!/usr/bin/env bash
# Compares cstore with MongoDB 8.0 on generated cases. Installs mongod from conda-forge and pymongo under the target directory,
# unless MONGOD and PYTHON name existing programs. CSTORE defaults to the release build. Usage: bash run.sh [--help]
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
target=${CARGO_TARGET_DIR:-$(cd "$here/../../.." && pwd)/target}
work=$target/differential

# shellcheck source=testing/end_to_end/differential/mongod.sh
. "$here/mongod.sh"
if [ -z "${PYTHON:-}" ]; then
  PYTHON=$work/venv/bin/python
  [ -x "$PYTHON" ] || python3 -m venv "$work/venv"
  "$PYTHON" -m pip install --quiet --disable-pip-version-check 'pymongo==4.*'
fi
exec "$PYTHON" "$here/main.py" --mongod "$MONGOD" --cstore "${CSTORE:-$target/release/cstore}" "$@"
