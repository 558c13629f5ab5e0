#!/usr/bin/env bash
# Runs every workload until the disk or the file descriptors run out, and checks that the members recover. CSTORE defaults to the
# release build. The disks are tmpfs mounts in a private namespace, and take up to 2 GiB of memory for each job.
# Usage: bash run.sh [--seed N] [--jobs N] [WORKLOAD | RESOURCE | WORKLOAD/RESOURCE]...
set -euo pipefail
. "$(dirname "$0")/../../test_support/harness.sh"

require ip iproute2
require_pymongo "$target/exhaustion/venv"
ulimit -Sn hard
exec "${isolated[@]}" unshare --mount "$PYTHON" -B -u "$here/main.py" "$@"
