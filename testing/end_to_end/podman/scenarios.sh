#!/usr/bin/env bash
# Runs the images that run.sh has built, in the network namespace that it has created.
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
shipped=$here/../../../deploy/container
scratch=$(mktemp -d)
ip link set lo up

export DOCKER_HOST=unix://$scratch/podman.sock DISABLE_HC_SYSTEMD=true
export ROOT_PASSWORD=correct-horse CLUSTER_KEY=c2VjcmV0IG9mIHRoZSB0ZXN0IGNsdXN0ZXIsIGxvbmcgZW5vdWdo
podman system service --time 0 "$DOCKER_HOST" &
service=$!

# Podman leaves the schedule of health checks to systemd, which this machine may lack.
while sleep 1; do
    for id in $(podman ps --quiet); do podman healthcheck run "$id" || true; done
done >/dev/null 2>&1 &
timer=$!

remove_all() {
    podman rm --all --force --time 0
    podman volume rm --all --force
    podman network prune --force
} >/dev/null

finish() {
    # shellcheck disable=SC2181 # It is the status of the script.
    [ $? = 0 ] || for id in $(podman ps --all --quiet); do podman logs --names --tail 30 "$id" || true; done
    kill "$timer" "$service"
    wait
    remove_all
    rm -rf "$scratch"
}
trap finish EXIT

# Usage: expect TEXT COMMAND...
expect() {
    local output
    output=$("${@:2}")
    [ "$output" = "$1" ] || { echo "${*:2}: expected '$1', got '$output'" >&2 && exit 1; }
}

compose() {
    timeout 300 docker-compose --progress quiet --project-name test --file "$@"
}

# A client of a published port.
on_host() {
    podman run --rm --pull never --network host --no-healthcheck "$IMAGE-mongo" mongosh --quiet "$@"
}

replica_set_from_a_health_check() {
    sed "s/image: mongo:.*/image: $IMAGE-mongo/" "$here/compose.yaml" >"$scratch/compose.yaml"
    compose "$scratch/compose.yaml" up --detach
    expect 0 podman wait test-client-1
    expect healthy podman inspect --format '{{.State.Health.Status}}' test-db-1
    compose "$scratch/compose.yaml" down
    compose "$scratch/compose.yaml" up --detach
    expect 0 podman wait test-client-1
    expect 2 on_host shop --eval 'db.items.countDocuments()'
}

shipped_single_member() {
    compose "$shipped/compose.yaml" up --wait
    expect true on_host "mongodb://admin:$ROOT_PASSWORD@localhost" --eval 'db.items.insertOne({}).acknowledged'
    expect mongodb podman exec test-db-1 ps -o user= -C mongod
    compose "$shipped/compose.yaml" stop
    expect 0 podman wait test-db-1
}

shipped_cluster() {
    compose "$shipped/compose-cluster.yaml" run --rm --no-TTY init
    compose "$shipped/compose-cluster.yaml" up --wait
    expect true podman exec test-db2-1 cstore shell --quiet "mongodb://admin:$ROOT_PASSWORD@db2:27018/?replicaSet=cstore" \
        --eval 'db.items.insertOne({}, {writeConcern: {w: 3}}).acknowledged'
}

from_an_old_volume() {
    export OLD_VOLUME=old-data OLD_IMAGE=localhost/mongo:4.2
    podman run --rm --pull never --volume "$OLD_VOLUME:/data/db" "$OLD_IMAGE" sh -ec '
        mongod --fork --logpath /tmp/log
        mongo shop --eval "db.items.insertMany([{}, {}]); db.createUser({user: \"clerk\", pwd: \"old\", roles: [\"read\"]})"
        mongod --shutdown --dbpath /data/db' >/dev/null
    compose "$shipped/compose.yaml" --file "$shipped/compose-migrate.yaml" run --rm --no-TTY migrate
    expect 2 on_host mongodb://clerk:old@localhost/shop --eval 'db.items.countDocuments()'
}

# A script prepares a keyfile and hands over to the entry point, which runs both kinds of initialization scripts.
wrapper_and_init_scripts() {
    mkdir -m 755 "$scratch/scripts"
    echo 'db.items.insertOne({from: "js"})' >"$scratch/scripts/1.js"
    cat >"$scratch/scripts/2.sh" <<'END'
jq --null-input '[{from: "sh"}]' | mongoimport --db seed --collection items --jsonArray
mongodump --db seed --archive --gzip | mongorestore --archive --gzip --nsFrom 'seed.*' --nsTo 'shop.*'
test "$(mongoexport mongodb://localhost/shop --collection items | wc -l)" = 2
END
    podman run --detach --pull never --name db --volume "$scratch/scripts:/docker-entrypoint-initdb.d:ro" --entrypoint bash \
        --env MONGO_INITDB_ROOT_USERNAME=admin --env MONGO_INITDB_ROOT_PASSWORD="$ROOT_PASSWORD" --env MONGO_INITDB_DATABASE=shop \
        "$IMAGE-mongo" -ec 'openssl rand -base64 756 >/key; chmod 400 /key; chown mongodb:mongodb /key
            bash /usr/local/bin/docker-entrypoint.sh mongod --replSet rs0 --keyFile /key --port 27020 & wait' >/dev/null
    podman exec db cstore health --wait 120
    expect js,sh podman exec db mongo --quiet --port 27020 -u admin -p "$ROOT_PASSWORD" --authenticationDatabase admin shop \
        --eval 'rs.initiate(); while (!db.hello().isWritablePrimary) sleep(100); db.items.distinct("from").join()'
}

remove_all
until [ -S "$scratch/podman.sock" ]; do kill -0 "$service" && sleep 0.1; done
for scenario in replica_set_from_a_health_check shipped_single_member shipped_cluster from_an_old_volume wrapper_and_init_scripts; do
    echo "--- $scenario"
    "$scenario"
    remove_all
done
