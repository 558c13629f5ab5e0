#!/usr/bin/env bash
# The shells initiate and reconfigure a replica set of `cstore mongod` processes, without and with a key file.
# run.sh, which installs mongosh, calls it. Usage: bash replica_set.sh
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
root=$(cd "$here/../../.." && pwd)
work=${CARGO_TARGET_DIR:-$root/target}/drivers
cstore=${CSTORE:-${CARGO_TARGET_DIR:-$root/target}/release/cstore}
base=${CSTORE_REPLICA_SET_BASE_PORT:-20317}
data=$work/replica_set
pids=()

stop_members() {
  for pid in "${pids[@]}"; do
    kill "$pid" 2>/dev/null || true
    wait "$pid" || true
  done
  pids=()
}
trap stop_members EXIT

# Runs the script against four new members, which get the arguments.
check() {
  local hosts=()
  for port in $(seq "$base" $((base + 3))); do
    rm -rf "${data:?}/$port" "$data/$port.log"
    mkdir "$data/$port"
    # The wait below must not read the log of an earlier start.
    : >"$data/$port.log"
    "$cstore" mongod --replSet rs0 --port "$port" --dbpath "$data/$port" --nounixsocket "$@" >"$data/$port.log" 2>&1 &
    pids+=($!)
    hosts+=("localhost:$port")
    until grep -qs 'Waiting for connections' "$data/$port.log"; do
      kill -0 $! 2>/dev/null || { cat "$data/$port.log"; exit 1; }
      sleep 0.1
    done
  done
  HOSTS=$(IFS=,; echo "${hosts[*]}") timeout 300 "${shell[@]}" --port "$base" --quiet --file "$here/mongosh_replica_set.js"
  stop_members
}

mkdir -p "$data"
(umask 077 && head -c 48 /dev/urandom | base64 >"$data/key")
echo "--- cstore shell administers a replica set"
shell=("$cstore" shell)
check
echo "--- mongosh does"
shell=("$work/node_modules/.bin/mongosh")
check
echo "--- and one with a key file"
check --keyFile "$data/key"
