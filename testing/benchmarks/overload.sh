#!/usr/bin/env bash
# Measures the throughput of Collection Store and MongoDB at three times their capacity. Flags go to overload.py (see --help).
# Usage: [CSTORE=PROGRAM] bash testing/benchmarks/overload.sh [--systems NAME...] [--seconds S]
set -euo pipefail
. "$(dirname "$0")/../test_support/harness.sh"
require ip iproute2
require_pymongo "$target/overload/venv"
require_mongod 7.0
ulimit -n "$(ulimit -Hn)"

exec "${isolated[@]}" "$PYTHON" "$here/overload.py" --cstore "$CSTORE" --mongodb "$MONGOD" --work-dir "$target/overload" "$@"
