#!/usr/bin/env bash
# Logins by real drivers: pymongo, the Node driver and mongosh against three members with --auth, while leaders are killed; what
# they do every day, as a user who may do no more than that; and no password in what the members write down.
# run.sh, which installs the drivers, calls it. Usage: bash auth.sh
set -euo pipefail
. "$(dirname "$0")/../../test_support/harness.sh"
work=$target/drivers
port=${CSTORE_AUTH_BASE_PORT:-20117}
# Searched for later; with characters that a connection string has to escape.
export PASSWORD='Wq7:hedge/hog@'
escaped=Wq7%3Ahedge%2Fhog%40

# With the default election timeout, a stall of the machine can start an election.
start_cluster "$work/auth" "$port" --restart --auth -- --election-timeout-ms 1000 --audit-log "$work/auth/audit"
echo "cluster with logins at $uri"

echo "--- pymongo logs in"
"$work/venv/bin/python" "$here/pymongo_auth.py" "$uri"
echo "--- the Node driver logs in"
cp "$here/node_auth.mjs" "$here/node_daily.mjs" "$work/"
node "$work/node_auth.mjs" "$uri"
echo "--- mongosh logs in"
timeout 300 "$work/node_modules/.bin/mongosh" "$uri" --quiet --file "$here/mongosh_auth.js"

daily=${uri/mongodb:\/\//mongodb://daily:$escaped@}
echo "--- what pymongo does every day, with the rights for it"
"$work/venv/bin/python" "$here/pymongo_daily.py" "$daily"
echo "--- and the Node driver"
node "$work/node_daily.mjs" "$daily"

echo "--- transactions, sorted claims and change streams while leaders are killed"
"$work/venv/bin/python" "$here/pymongo_guarantees.py" "$uri" 15

if grep -rlF "${PASSWORD%@}" "$work/auth/audit" "$work/auth"/*.log; then
  echo "a password was written down"
  exit 1
fi
