#!/usr/bin/env bash
# Migrates a real mongod under load, kills the tool, the source and the target, and checks the result independently. Installs
# mongod from conda-forge and pymongo under the target directory, unless MONGOD and PYTHON name existing programs. CSTORE defaults
# to the release build. Usage: [MONGODB_VERSION=8.3] bash run.sh [--documents N] [--help]
set -euo pipefail
. "$(dirname "$0")/../../test_support/harness.sh"

require_mongod "${MONGODB_VERSION:-8.0}"
require_pymongo "$target/migration/venv"
exec "$PYTHON" -B "$here/main.py" --mongod "$MONGOD" --cstore "$CSTORE" "$@"
