#!/usr/bin/env bash
# Compares cstore with MongoDB 8.0 on generated cases. Installs mongod from conda-forge and pymongo under the target directory,
# unless MONGOD and PYTHON name existing programs. CSTORE defaults to the release build. Usage: bash run.sh [--recent] [--help]
# --recent adds MongoDB 8.3 (or RECENT_MONGOD) as a second oracle.
set -euo pipefail
. "$(dirname "$0")/../../test_support/harness.sh"

require_mongod 8.0
if [ "${1:-}" = --recent ]; then
    stable=$MONGOD MONGOD=${RECENT_MONGOD:-}
    require_mongod 8.3
    set -- --recent-mongod "$MONGOD" "${@:2}"
    MONGOD=$stable
fi
require_pymongo "$target/differential/venv"
exec "$PYTHON" "$here/main.py" --mongod "$MONGOD" --cstore "$CSTORE" "$@"
