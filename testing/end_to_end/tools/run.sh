#!/usr/bin/env bash
# Compares cstore, under the names of mongodump, mongorestore, mongoimport and mongoexport, with those tools. Installs them and mongod
# from conda-forge, and pymongo, under the target directory, unless MONGO_TOOLS (a directory), MONGOD and PYTHON name existing ones.
# CSTORE defaults to the release build. Usage: bash run.sh [TEXT OF A PATTERN]
set -euo pipefail
. "$(dirname "$0")/../../test_support/harness.sh"

require_mongod 8.0
require_mongo_tools
require_pymongo "$target/migration/venv"
exec "${isolated[@]}" "$PYTHON" -B "$here/main.py" --mongod "$MONGOD" --tools "$MONGO_TOOLS" --cstore "$CSTORE" "$@"
