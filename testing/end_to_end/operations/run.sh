#!/usr/bin/env bash
# Runs the procedures of docs/troubleshooting.md and docs/recovery.md, and provokes the findings of `cstore doctor`, on three
# members with --auth. Needs ip, openssl, strace and faketime. CSTORE defaults to the release build, and CSTORE_PREVIOUS names the
# previous release.
# Usage: bash run.sh [SCENARIO...]
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
target=${CARGO_TARGET_DIR:-$(cd "$here/../../.." && pwd)/target}
work=$target/operations

if ! "$work/venv/bin/python" -c 'import pymongo' 2>/dev/null; then
  python3 -m venv "$work/venv"
  "$work/venv/bin/pip" install --quiet --disable-pip-version-check 'pymongo==4.*'
fi

export CSTORE=${CSTORE:-$target/release/cstore} PYTHONPATH=$here/../migration
# With only a loopback interface, the manual's ports are free, and a member without authentication is out of reach.
exec unshare --map-root-user --net --mount sh -c 'ip link set lo up && exec "$@"' sh "$work/venv/bin/python" -B "$here/main.py" "$@"
