#!/usr/bin/env bash
# Runs the procedures of docs/operations/troubleshooting.md and docs/operations/recovery.md, and provokes the findings of `cstore doctor`, on three
# members with --auth. Needs ip, openssl, strace and faketime. CSTORE defaults to the release build, and CSTORE_PREVIOUS names the
# previous release.
# Usage: bash run.sh [SCENARIO...]
set -euo pipefail
. "$(dirname "$0")/../../test_support/harness.sh"

require_pymongo "$target/operations/venv"
# With only a loopback interface, the manual's ports are free, and a member without authentication is out of reach.
exec "${isolated[@]}" unshare --mount "$PYTHON" -B "$here/main.py" "$@"
