#!/usr/bin/env bash
# The interface of earlier releases to package.py: builds the Debian package and the tarball.
# Usage: deploy/package.sh [--no-build] [--target TRIPLE] [deb] [tarball]
set -euo pipefail
cd "$(dirname "$0")/.."

unset CSTORE
build=yes triple='' wanted=() options=()
while [ $# -gt 0 ]; do
    case $1 in
        --no-build) build=no ;;
        --target) shift && triple=${1:-} && options+=(--target "$triple") ;;
        *) wanted+=("$1") ;;
    esac
    shift
done
[ "$triple" != "$(rustc --print host-tuple)" ] || triple=
[ "$build" = yes ] || options+=(--binary "${CARGO_TARGET_DIR:-target}/$triple/release/cstore")
[ ${#wanted[@]} -gt 0 ] || wanted=(deb tarball)
exec deploy/package.py "${options[@]}" "${wanted[@]}"
