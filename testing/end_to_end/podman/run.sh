#!/usr/bin/env bash
# Builds both targets of the Containerfile with Podman, and runs them with runc and Docker Compose. Needs root, and Debian's podman,
# runc, netavark, aardvark-dns, iptables, iproute2 and debootstrap. No image is pulled: the base images are made from Debian's
# packages. Podman's storage is under the target directory. CSTORE defaults to the release build. Usage: bash run.sh
set -euo pipefail
. "$(dirname "$0")/../../test_support/harness.sh"
# shellcheck source=testing/end_to_end/podman/images.sh
. "$here/images.sh"

require_conda "$work/tools" docker-compose docker-compose=5
export PATH=$work/tools/bin:$PATH

build --tag "$IMAGE"
build --tag "$IMAGE-mongo" --target mongo
# A stand-in for `mongo:4.4`: the same version of the C library, and the nearest mongod that conda-forge has.
if ! podman image exists localhost/mongo:4.2; then
    rm -rf "$work/old"
    debootstrap --variant=minbase bullseye "$work/old" >/dev/null
    require_conda "$work/old/opt/mongodb" mongod mongodb=4.2
    ln -s /opt/mongodb/bin/{mongod,mongo} "$work/old/usr/bin"
    tar --create --directory "$work/old" --exclude '*.deb' . | podman import --quiet - localhost/mongo:4.2
    rm -rf "$work/old"
fi
podman image prune --force >/dev/null

# The namespace has no route to other machines, and keeps the bridges, firewall rules and published ports off this one.
unshare --net bash "$here/scenarios.sh"
