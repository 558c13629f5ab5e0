#!/usr/bin/env bash
# Compares `cstore shell` with MongoDB's shells; see compare.py. Needs root. CSTORE defaults to the release build.
# Usage: bash run.sh CORPUS REFERENCE [NAME...]
set -euo pipefail
. "$(dirname "$0")/../../test_support/harness.sh"

require_pymongo "$target/differential/venv"
exec "$PYTHON" -B "$here/compare.py" "$@"
