# shellcheck shell=bash disable=SC2034
# Sourced by the test, benchmark and CI scripts, before they change their directory. Sets `here` (the caller's directory), `root`,
# `target` and CSTORE, and puts harness.py on Python's path. Tools are installed on first use. Must also work in macOS's bash 3.2.
here=$(cd "$(dirname "${BASH_SOURCE[1]}")" && pwd)
root=$(cd "$(dirname "${BASH_SOURCE[0]}")/../.." && pwd)
target=${CARGO_TARGET_DIR:-$root/target}
export CSTORE=${CSTORE:-$target/release/cstore} PYTHONPATH=$root/testing/test_support PIP_DISABLE_PIP_VERSION_CHECK=1

# A command prefix. With only a loopback interface, all ports are free, and the command cannot reach another server or report usage.
isolated=(unshare --map-root-user --net sh -c 'ip link set lo up && exec "$@"' sh)

fail() {
    echo "$1" >&2 && exit 1
}

# Installs only as root. Usage: require PROGRAM DEBIAN_PACKAGE...
require() {
    if ! command -v "$1" >/dev/null && [ "$(id -u)" = 0 ]; then
        apt-get update -qq && DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends "${@:2}" >/dev/null
    fi
}

# Usage: require_conda PREFIX PROGRAM PACKAGE...
require_conda() {
    [ ! -x "$1/bin/$2" ] || return 0
    command -v micromamba >/dev/null || fail "micromamba is needed to install $2"
    micromamba create --yes --quiet --prefix "$1" --channel conda-forge "${@:3}" >/dev/null
}

# Runs pip again only if its arguments or a requirements file have changed. Usage: require_venv DIRECTORY PIP_ARGUMENT...
require_venv() {
    local wanted
    wanted=$(for argument in "${@:2}"; do if [ -f "$argument" ]; then cksum <"$argument"; else echo "$argument"; fi; done)
    [[ ! -x $1/bin/python || $(cat "$1/installed" 2>/dev/null) != "$wanted" ]] || return 0
    rm -f "$1/installed"
    python3 -m venv "$1" && "$1/bin/python" -m pip install --quiet "${@:2}" && echo "$wanted" >"$1/installed"
}

# Sets PYTHON, unless it is set. Usage: require_pymongo DIRECTORY
require_pymongo() {
    [ -n "${PYTHON:-}" ] || { require_venv "$1" 'pymongo==4.*' && PYTHON=$1/bin/python; }
}

# Sets MONGOD, unless it is set. Usage: require_mongod VERSION
require_mongod() {
    local prefix=$target/differential/mongodb-$1
    prefix=${prefix%-8.0}
    [ -n "${MONGOD:-}" ] || { require_conda "$prefix" mongod "mongodb=$1" && MONGOD=$prefix/bin/mongod; }
}

# Sets MONGO_TOOLS, the directory of mongodump and the other tools, unless it is set.
require_mongo_tools() {
    [ -n "${MONGO_TOOLS:-}" ] || { require_conda "$target/drivers/tools" mongodump mongo-tools && MONGO_TOOLS=$target/drivers/tools/bin; }
}

# Provides the S3 server of the backup tests and tutorials, as $MINIO and on PATH.
require_minio() {
    export MINIO=$target/minio/bin/minio PATH=$PATH:$target/minio/bin
    require_conda "$target/minio" minio minio-server=2025.01.20.14.49.07
}

# Sets `browser`.
require_browser() {
    command -v google-chrome >/dev/null || require chromium chromium
    browser=$(command -v chromium || command -v google-chrome) || fail "this test needs chromium or google-chrome on PATH"
}

# Returns once the server has logged TEXT. It runs until `stop_servers`, which becomes the EXIT trap.
# Usage: start_server LOG TEXT COMMAND...
start_server() {
    local deadline=$((SECONDS + 60))
    # The wait must not read the log of an earlier start.
    : >"$1"
    "${@:3}" >"$1" 2>&1 &
    server_pids+=" $!"
    trap stop_servers EXIT
    until grep -q "$2" "$1"; do
        { kill -0 $! 2>/dev/null && [ $SECONDS -lt $deadline ]; } || fail "$3 did not start: $(cat "$1")"
        sleep 0.1
    done
}

server_pids=
stop_servers() {
    local pid
    for pid in $server_pids; do { kill "$pid" && wait "$pid"; } 2>/dev/null || true; done
    server_pids=
}

# Starts three new members, and sets `uri`. Usage: start_cluster DIRECTORY BASE_PORT [FLAG...]
start_cluster() {
    rm -rf "$1" && mkdir -p "$1"
    start_server "$1.log" mongodb:// "$CSTORE" dev --nodes 3 --data-dir "$1" --base-port "${@:2}"
    uri=$(grep -o 'mongodb://[^ ]*' "$1.log" | head -n 1)
}
