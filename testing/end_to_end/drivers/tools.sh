#!/usr/bin/env bash
# MongoDB's command-line tools (mongodump, mongorestore, mongoimport, mongoexport, mongofiles, mongostat, mongotop) against a cluster
# of their own, and cstore dump and restore beside them; then Singer's tap-mongodb, from PyPI. The tools come from
# conda-forge's package mongo-tools; without micromamba they are skipped, which fails in CI. run.sh, which installs pymongo, calls
# it. Usage: bash tools.sh
set -euo pipefail
. "$(dirname "$0")/../../test_support/harness.sh"
work=$target/drivers
port=${CSTORE_TOOLS_BASE_PORT:-20217}

if ! command -v micromamba >/dev/null; then
  echo "skipped: MongoDB's tools: micromamba is not installed" >&2
  [ -z "${CI:-}" ] || exit 1
  exit 0
fi
require_mongo_tools
# The tap pins its own version of pymongo.
require_venv "$work/tap" 'tap-mongodb==3.3.*'

# With the default election timeout, a stall of the machine can start an election.
start_cluster "$work/tools-data" "$port" -- --election-timeout-ms 1000
echo "cluster for MongoDB's tools at $uri"
"$work/venv/bin/python" "$here/pymongo_tools.py" "$uri" "$MONGO_TOOLS" "$CSTORE"
"$work/venv/bin/python" "$here/pymongo_tap.py" "$uri" "$work/tap/bin/tap-mongodb"
"$CSTORE" check --uri "$uri"
