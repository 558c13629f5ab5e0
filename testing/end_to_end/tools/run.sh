#!/usr/bin/env bash
# Compares cstore, under the names of mongodump, mongorestore, mongoimport and mongoexport, with those tools. Installs them and mongod
# from conda-forge, and pymongo, under the target directory, unless MONGO_TOOLS (a directory), MONGOD and PYTHON name existing ones.
# CSTORE defaults to the release build. Usage: bash run.sh [TEXT OF A PATTERN]
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
target=${CARGO_TARGET_DIR:-$(cd "$here/../../.." && pwd)/target}

# shellcheck source=testing/end_to_end/differential/mongod.sh
. "$here/../differential/mongod.sh"
if [ -z "${MONGO_TOOLS:-}" ]; then
  MONGO_TOOLS=$target/drivers/tools/bin
  [ -x "$MONGO_TOOLS/mongodump" ] ||
    micromamba create --yes --quiet --prefix "$target/drivers/tools" --channel conda-forge mongo-tools >/dev/null
fi
if [ -z "${PYTHON:-}" ]; then
  PYTHON=$target/migration/venv/bin/python
  [ -x "$PYTHON" ] || python3 -m venv "$target/migration/venv"
  "$PYTHON" -m pip install --quiet --disable-pip-version-check 'pymongo==4.*'
fi
PYTHONPATH=$here/../migration exec unshare --map-root-user --net sh -c 'ip link set lo up && exec "$@"' sh \
  "$PYTHON" -B "$here/main.py" --mongod "$MONGOD" --tools "$MONGO_TOOLS" --cstore "${CSTORE:-$target/release/cstore}" "$@"
