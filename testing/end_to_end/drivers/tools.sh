#!/usr/bin/env bash
# MongoDB's command-line tools (mongodump, mongorestore, mongoimport, mongoexport, mongofiles, mongostat, mongotop) against a cluster
# of their own, and cstore dump and restore beside them; then Singer's tap-mongodb, from PyPI. The tools come from
# conda-forge's package mongo-tools; without micromamba they are skipped, which fails in CI. run.sh, which installs pymongo, calls
# it. Usage: bash tools.sh
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
root=$(cd "$here/../../.." && pwd)
work=${CARGO_TARGET_DIR:-$root/target}/drivers
cstore=${CSTORE:-${CARGO_TARGET_DIR:-$root/target}/release/cstore}
port=${CSTORE_TOOLS_BASE_PORT:-20217}

if ! command -v micromamba >/dev/null; then
  echo "skipped: MongoDB's tools: micromamba is not installed" >&2
  [ -z "${CI:-}" ] || exit 1
  exit 0
fi
if [ ! -x "$work/tools/bin/mongodump" ]; then
  micromamba create --yes --quiet --prefix "$work/tools" --channel conda-forge mongo-tools >/dev/null
fi
# The tap pins its own version of pymongo.
if [ ! -x "$work/tap/bin/tap-mongodb" ]; then
  python3 -m venv "$work/tap"
  "$work/tap/bin/pip" install --quiet --disable-pip-version-check 'tap-mongodb==3.3.*'
fi

rm -rf "$work/tools-data"
# The wait below must not read the log of an earlier start.
: >"$work/tools.log"
"$cstore" dev --nodes 3 --base-port "$port" --data-dir "$work/tools-data" >"$work/tools.log" 2>&1 &
dev=$!
trap 'kill "$dev" 2>/dev/null; wait "$dev" 2>/dev/null || true' EXIT
for _ in $(seq 300); do
  grep -q 'mongodb://' "$work/tools.log" && break
  kill -0 "$dev" 2>/dev/null || { cat "$work/tools.log"; exit 1; }
  sleep 0.1
done
uri=$(grep -o 'mongodb://[^ ]*' "$work/tools.log" | head -n 1)
echo "cluster for MongoDB's tools at $uri"
"$work/venv/bin/python" "$here/pymongo_tools.py" "$uri" "$work/tools/bin" "$cstore"
"$work/venv/bin/python" "$here/pymongo_tap.py" "$uri" "$work/tap/bin/tap-mongodb"
"$cstore" check --uri "$uri"
