#!/usr/bin/env bash
# Runs backups, restores and transfers against MinIO, SeaweedFS and a mock of other providers' rules. Installs SeaweedFS, MinIO's
# client and pymongo under the target directory. MINIO names the server; CSTORE defaults to the release build.
# Usage: bash run.sh [SCENARIO...]
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
target=${CARGO_TARGET_DIR:-$(cd "$here/../../.." && pwd)/target}
work=$target/stores

[ -x "$work/bin/weed" ] ||
  micromamba create --yes --quiet --prefix "$work" --channel conda-forge seaweedfs=4.18 minio-client=2025.08.13.08.35.41 >/dev/null
if [ -z "${PYTHON:-}" ]; then
  PYTHON=$work/venv/bin/python
  [ -x "$PYTHON" ] || python3 -m venv "$work/venv"
  "$PYTHON" -m pip install --quiet --disable-pip-version-check 'pymongo==4.*'
fi
# With an empty environment and only a loopback interface, nothing can reach a provider or a metadata service.
exec env -i PATH="$work/bin:$PATH" PYTHONPATH="$here/../migration" MINIO="${MINIO:-minio}" CSTORE="${CSTORE:-$target/release/cstore}" \
  unshare --map-root-user --net sh -c 'ip link set lo up && exec "$@"' sh "$PYTHON" -B -u "$here/main.py" "$@"
