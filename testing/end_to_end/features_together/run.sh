#!/usr/bin/env bash
# Runs random sets of features at once on three members, under faults. Installs pymongo under the target directory, unless PYTHON
# names an existing program. CSTORE defaults to the release build. Usage: bash run.sh [--seed N] [--runs N] [--help]
set -euo pipefail
. "$(dirname "$0")/../../test_support/harness.sh"

require_pymongo "$target/features_together"
exec "$PYTHON" -B "$here/main.py" --cstore "$CSTORE" "$@"
