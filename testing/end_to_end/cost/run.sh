#!/usr/bin/env bash
# Compares the cost of generated queries with MongoDB 7.0. Installs mongod from conda-forge and pymongo under the target directory,
# unless MONGOD and PYTHON name existing programs. CSTORE defaults to the release build. Needs Linux. Usage: bash run.sh [--help]
set -euo pipefail
. "$(dirname "$0")/../../test_support/harness.sh"

# conda-forge's 8.0 is a debug build.
require_mongod 7.0
require_pymongo "$target/cost/venv"
exec "$PYTHON" "$here/main.py" --mongod "$MONGOD" --cstore "$CSTORE" "$@"
