#!/usr/bin/env bash
# Measures write latency while one of three members is slow, beside etcd and MongoDB. Flags go to main.py (see --help).
# Usage: [CSTORE=PROGRAM] bash testing/benchmarks/slow_member/run.sh [--systems NAME...] [--only NAME...] [--follower] …
set -euo pipefail
. "$(dirname "$0")/../../test_support/harness.sh"
require ip iproute2
require_pymongo "$target/slow_member/venv"
require_mongod 7.0
[ -n "${ETCD:-}" ] || { require_conda "$target/etcd" etcd etcd && ETCD=$target/etcd/bin/etcd; }

# In a PID namespace, no stopped or hanging member outlives an interrupted run.
exec "${isolated[@]}" unshare --pid --kill-child --mount-proc \
    "$PYTHON" "$here/main.py" --cstore "$CSTORE" --etcd "$ETCD" --mongodb "$MONGOD" --work-dir "$target/slow_member" "$@"
