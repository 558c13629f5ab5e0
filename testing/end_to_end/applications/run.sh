#!/usr/bin/env bash
# Runs unchanged applications against MongoDB 8.0 and cstore, compares their results, and records them in
# docs/reference/applications.md. Installs the applications under the target directory, and mongod from conda-forge unless MONGOD names one.
# CSTORE defaults to the release build.
# Usage: bash run.sh [APP...]
set -euo pipefail
. "$(dirname "$0")/../../test_support/harness.sh"
work=$target/applications
mkdir -p "$work"

require_mongod 8.0

for suffix in '' -ansible -beam -fiftyone; do
  # These applications are large, so each is installed only for a run that includes it.
  [[ -z $suffix || $# -eq 0 || $* == *"${suffix#-}"* ]] || continue
  require_venv "$work/venv$suffix" --no-compile --requirement "$here/requirements$suffix.txt"
done
# The copy of the manifest records that its installation succeeded.
if ! cmp -s "$here/package.json" "$work/package.installed"; then
  cp "$here/package.json" "$work"
  # The applications need no install scripts, which could contact other hosts.
  npm install --loglevel error --no-audit --no-fund --no-update-notifier --ignore-scripts --prefix "$work" >/dev/null
  cp "$here/package.json" "$work/package.installed"
fi
# Node resolves imports from the directory of the script.
cp "$here"/*.mjs "$here/../drivers/node_memory_server.mjs" "$work"

if ! "${isolated[@]}" true 2>/dev/null; then
  echo "warning: cannot create a network namespace; the applications run with access to the network" >&2
  isolated=(env)
fi

PYTHONPATH=$here/../differential:$PYTHONPATH exec "${isolated[@]}" "$work/venv/bin/python" "$here/compare.py" \
  --mongod "$MONGOD" --cstore "$CSTORE" --work "$work" "$@"
