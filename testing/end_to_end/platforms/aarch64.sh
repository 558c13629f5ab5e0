#!/usr/bin/env bash
# Cross-builds cstore for Linux aarch64, and runs it under qemu-user in one cluster with the x86-64 build that CSTORE names (default:
# the release build). As root on Debian it installs the C compiler and qemu; needs micromamba, unless rustup has the target. PYTHON
# names an interpreter with pymongo. Usage: bash aarch64.sh [--help]
set -euo pipefail
. "$(dirname "$0")/../../test_support/harness.sh"
cd "$root"
# shellcheck source=testing/end_to_end/platforms/toolchain.sh
. "$here/toolchain.sh"

require aarch64-linux-gnu-gcc gcc-aarch64-linux-gnu libc6-dev-arm64-cross
require qemu-aarch64 qemu-user
require_pymongo "$tools/venv"

triple=aarch64-unknown-linux-gnu
export CARGO_TARGET_AARCH64_UNKNOWN_LINUX_GNU_LINKER=aarch64-linux-gnu-gcc
cross_cargo "$triple" build --package cstore
arm=$tools/$triple/debug/cstore

# qemu uses 4 KiB pages, but kernels with 16 or 64 KiB pages must be able to load the program too.
alignments=$(aarch64-linux-gnu-readelf --wide --program-headers "$arm" | awk '$1 == "LOAD" { print $NF }' | sort -u)
[ "$alignments" = 0x10000 ] || { echo "the segments of $arm are not aligned to 64 KiB: $alignments" >&2 && exit 1; }

# The Cortex-A72 (Raspberry Pi 4, Graviton 1) has only the first version of the instruction set.
export QEMU_CPU=${QEMU_CPU:-cortex-a72} QEMU_LD_PREFIX=/usr/aarch64-linux-gnu
exec "$PYTHON" -B "$here/mixed_cluster.py" --x86 "$CSTORE" --arm "$arm" "$@"
