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
podman image prune --force >/dev/null

# The namespace has no route to other machines, and keeps the bridges, firewall rules and published ports off this one.
unshare --net bash "$here/scenarios.sh"
