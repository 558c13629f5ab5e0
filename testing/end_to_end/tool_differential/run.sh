#!/usr/bin/env bash
# Runs cstore, under the names of MongoDB's four tools, beside those tools on generated cases. Installs them and mongod from
# conda-forge, and pymongo, under the target directory, unless MONGO_TOOLS (a directory), MONGOD and PYTHON name existing ones.
# CSTORE defaults to the release build. Usage: bash run.sh [--seeds A..B] [--family NAME] [--help]
set -euo pipefail
. "$(dirname "$0")/../../test_support/harness.sh"

require_mongod 8.0
require_mongo_tools
require_pymongo "$target/migration/venv"
exec "$PYTHON" -B "$here/main.py" --mongod "$MONGOD" --tools "$MONGO_TOOLS" --cstore "$CSTORE" "$@"
