#!/usr/bin/env bash
# Migrates a real mongod under load, kills the tool, the source and the target, and checks the result independently. Installs
# mongod from conda-forge and pymongo under the target directory, unless MONGOD and PYTHON name existing programs. CSTORE defaults
# to the release build. Usage: bash run.sh [--documents N] [--help]
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
target=${CARGO_TARGET_DIR:-$(cd "$here/../../.." && pwd)/target}

# shellcheck source=testing/end_to_end/differential/mongod.sh
. "$here/../differential/mongod.sh"
if [ -z "${PYTHON:-}" ]; then
  PYTHON=$target/migration/venv/bin/python
  [ -x "$PYTHON" ] || python3 -m venv "$target/migration/venv"
  "$PYTHON" -m pip install --quiet --disable-pip-version-check 'pymongo==4.*'
fi
exec "$PYTHON" -B "$here/main.py" --mongod "$MONGOD" --cstore "${CSTORE:-$target/release/cstore}" "$@"
