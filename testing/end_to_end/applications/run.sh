#!/usr/bin/env bash
# Runs unchanged applications against MongoDB 8.0 and cstore, and compares their results. Installs the applications under the
# target directory, and mongod from conda-forge unless MONGOD names one. CSTORE defaults to the release build.
# Usage: bash run.sh [APP...]
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
target=${CARGO_TARGET_DIR:-$(cd "$here/../../.." && pwd)/target}
work=$target/applications
mkdir -p "$work"

# shellcheck source=testing/end_to_end/differential/mongod.sh
. "$here/../differential/mongod.sh"

# The copy of a manifest records that its installation succeeded.
if ! cmp -s "$here/requirements.txt" "$work/requirements.installed"; then
  python3 -m venv "$work/venv"
  "$work/venv/bin/pip" install --quiet --disable-pip-version-check --no-compile --requirement "$here/requirements.txt"
  cp "$here/requirements.txt" "$work/requirements.installed"
fi
if ! cmp -s "$here/package.json" "$work/package.installed"; then
  cp "$here/package.json" "$work"
  # The applications need no install scripts, which could contact other hosts.
  npm install --loglevel error --no-audit --no-fund --no-update-notifier --ignore-scripts --prefix "$work" >/dev/null
  cp "$here/package.json" "$work/package.installed"
fi
# Node resolves imports from the directory of the script.
cp "$here"/*.mjs "$work"

PYTHONPATH=$here/../differential exec "$work/venv/bin/python" "$here/compare.py" \
  --mongod "$MONGOD" --cstore "${CSTORE:-$target/release/cstore}" --work "$work" "$@"
