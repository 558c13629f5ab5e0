#!/usr/bin/env bash
# Shows that the consensus tests detect planted faults: the given patches, or all in this directory.
# These faults need schedules that the simulator rarely reaches. The format is that of testing/simulator/planted.
set -euo pipefail

here=$(cd "$(dirname "$0")" && pwd)
root=$here/../../../..
[ $# -gt 0 ] || set -- "$here"/*.patch
copy=$(mktemp -d)
trap 'rm -rf "$copy"' EXIT
git -C "$root" archive HEAD | tar -x -C "$copy"

consensus_tests() { (cd "$copy" && CARGO_TARGET_DIR=$copy/target cargo test --quiet -p consensus --test main "$@"); }

consensus_tests >/dev/null
status=0
for fault in "$@"; do
    patch --quiet -p1 -d "$copy" <"$fault"
    # A patch that does not compile must not count as detected.
    consensus_tests --no-run
    if consensus_tests >/dev/null 2>&1; then
        echo "NOT DETECTED: $(basename "$fault" .patch)"
        status=1
    else
        echo "detected: $(basename "$fault" .patch)"
    fi
    patch --quiet --reverse -p1 -d "$copy" <"$fault"
done
exit "$status"
