#!/usr/bin/env bash
# Runs unchanged Ray Data, Dask and Beam against read replicas of cstore and of MongoDB 8.0, and then the commands of
# docs/guide/analytics.md ("page", which needs root). Installs the engines under the target directory, and mongod from conda-forge unless
# MONGOD names one. CSTORE defaults to the release build.
# Usage: bash run.sh [ray] [dask] [beam]
#        bash run.sh page
set -euo pipefail
. "$(dirname "$0")/../../test_support/harness.sh"
work=$target/analytics

require_venv "$work/venv" --no-compile --requirement "$here/requirements.txt"

# Not under the target directory: Ray creates sockets there, whose paths are limited to 107 bytes.
RAY_TMPDIR=$(mktemp -d /tmp/ray.XXXX)
trap 'rm -rf "$RAY_TMPDIR"' EXIT
# Without cluster support, Ray uses loopback instead of looking for the route to a public DNS server.
export RAY_TMPDIR RAY_USAGE_STATS_ENABLED=0 RAY_ENABLE_WINDOWS_OR_OSX_CLUSTER=0
export PATH=$work/venv/bin:$PATH
# Every worker imports its engine again, which is slow without cached bytecode.
unset PYTHONDONTWRITEBYTECODE

if [ "$*" != page ]; then
  require_mongod 8.0
  # With only a loopback interface, an engine can neither report usage nor reach a cloud's metadata service.
  # Ray also writes to the home directory.
  HOME=$RAY_TMPDIR PYTHONPATH=$here:$PYTHONPATH \
    "${isolated[@]}" python -u "$here/main.py" --cstore "$CSTORE" --mongod "$MONGOD" --logs "$work/logs" "$@"
fi
# This creates a network namespace of its own.
if [ $# -eq 0 ] || [ "$*" = page ]; then "$root/.ci/check_docs" docs/guide/analytics.md; fi
