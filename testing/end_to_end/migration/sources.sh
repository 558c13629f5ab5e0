#!/usr/bin/env bash
# Dumps and migrates a standalone server, a replica set, a sharded cluster and their data directories, for each major version of
# MongoDB that conda-forge has. CSTORE defaults to the release build. Usage: [MONGODB_VERSIONS='4.2 8.3'] bash sources.sh [--help]
set -euo pipefail
. "$(dirname "$0")/../../test_support/harness.sh"

# Later versions of the driver refuse old servers.
require_venv "$target/migration/old_venv" 'pymongo==4.8.*'
for version in ${MONGODB_VERSIONS:-4.2 5.0 6.0 7.0 8.0 8.3}; do
    MONGOD=
    require_mongod "$version"
    "$target/migration/old_venv/bin/python" -B "$here/sources.py" --mongod "$MONGOD" --cstore "$CSTORE" "$@"
done
