#!/usr/bin/env bash
# Measures small reads and writes beside large requests, in Collection Store and MongoDB. Flags go to large_requests.py (see --help).
# Usage: [CSTORE=PROGRAM] bash testing/benchmarks/large_requests.sh [--systems NAME...] [--only NAME...] [--seconds S]
set -euo pipefail
. "$(dirname "$0")/../test_support/harness.sh"
require ip iproute2
require_pymongo "$target/large_requests/venv"
require_mongod 7.0

exec "${isolated[@]}" "$PYTHON" "$here/large_requests.py" --cstore "$CSTORE" --mongodb "$MONGOD" --work-dir "$target/large_requests" "$@"
