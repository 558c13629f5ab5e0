#!/usr/bin/env bash
# Compares every method and option of `cstore shell` with mongosh; see methods.py. Installs mongosh from npm, unless NODE_MODULES names
# a directory that has it. CSTORE defaults to the release build. Usage: bash methods.sh [--accept]
set -euo pipefail
. "$(dirname "$0")/../../test_support/harness.sh"

if [ -z "${NODE_MODULES:-}" ]; then
  NODE_MODULES=$target/shell/node_modules
  # The driver decides which options exist and what they send, so its version is fixed too.
  npm install --silent --no-audit --no-fund --ignore-scripts --prefix "$target/shell" mongosh@2.12.0 mongodb@7.10.1 bson@7.4.0
fi
require_pymongo "$target/differential/venv"
exec "${isolated[@]}" "$PYTHON" -B "$here/methods.py" "$NODE_MODULES" "$@"
