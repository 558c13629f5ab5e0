#!/usr/bin/env bash
# Compares cstore with MongoDB 8.0 on generated cases. Installs mongod from conda-forge and pymongo under the target directory,
# unless MONGOD and PYTHON name existing programs. CSTORE defaults to the release build. Usage: bash run.sh [--help]
set -euo pipefail
. "$(dirname "$0")/../../test_support/harness.sh"

require_mongod 8.0
require_pymongo "$target/differential/venv"
exec "$PYTHON" "$here/main.py" --mongod "$MONGOD" --cstore "$CSTORE" "$@"
