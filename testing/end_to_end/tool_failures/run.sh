#!/usr/bin/env bash
# Runs every tool on generated inputs, and makes it fail at random steps; see main.py. Needs ip and strace. CSTORE defaults to the
# release build. Usage: bash run.sh [--seed N] [--rounds N] [--points N] [--server PROGRAM] [TOOL/FAULT/NUMBER...]
set -euo pipefail
. "$(dirname "$0")/../../test_support/harness.sh"

require strace strace
require_pymongo "$target/migration/venv"
exec "${isolated[@]}" unshare --mount "$PYTHON" -B "$here/main.py" "$@"
