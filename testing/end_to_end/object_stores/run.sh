#!/usr/bin/env bash
# Runs backups, restores and transfers against MinIO, SeaweedFS and a mock of other providers' rules. Installs SeaweedFS, MinIO's
# client and pymongo under the target directory. MINIO names the server; CSTORE defaults to the release build.
# Usage: bash run.sh [SCENARIO...]
set -euo pipefail
. "$(dirname "$0")/../../test_support/harness.sh"
work=$target/stores

require_conda "$work" weed seaweedfs=4.18 minio-client=2025.08.13.08.35.41
require_pymongo "$work/venv"
# With an empty environment and only a loopback interface, nothing can reach a provider or a metadata service.
exec env -i PATH="$work/bin:$PATH" PYTHONPATH="$PYTHONPATH" MINIO="${MINIO:-minio}" CSTORE="$CSTORE" \
  "${isolated[@]}" "$PYTHON" -B -u "$here/main.py" "$@"
