#!/usr/bin/env bash
# The shells initiate and reconfigure a replica set of `cstore mongod` processes, without and with a key file.
# run.sh, which installs mongosh, calls it. Usage: bash replica_set.sh
set -euo pipefail
. "$(dirname "$0")/../../test_support/harness.sh"
work=$target/drivers
base=${CSTORE_REPLICA_SET_BASE_PORT:-20317}
data=$work/replica_set

# Runs the script against four new members, which get the arguments.
check() {
  local hosts=()
  for port in $(seq "$base" $((base + 3))); do
    rm -rf "${data:?}/$port"
    mkdir "$data/$port"
    start_server "$data/$port.log" 'Waiting for connections' \
      "$CSTORE" mongod --replSet rs0 --port "$port" --dbpath "$data/$port" --nounixsocket "$@"
    hosts+=("localhost:$port")
  done
  HOSTS=$(IFS=,; echo "${hosts[*]}") timeout 300 "${shell[@]}" --port "$base" --quiet --file "$here/mongosh_replica_set.js"
  stop_servers
}

mkdir -p "$data"
(umask 077 && head -c 48 /dev/urandom | base64 >"$data/key")
echo "--- cstore shell administers a replica set"
shell=("$CSTORE" shell)
check
echo "--- mongosh does"
shell=("$work/node_modules/.bin/mongosh")
check
echo "--- and one with a key file"
check --keyFile "$data/key"
