#!/usr/bin/env bash
# Cross-builds cstore for Linux aarch64, and runs it under qemu-user in one cluster with the x86-64 build that CSTORE names (default:
# the release build). As root on Debian it installs the C compiler and qemu; needs micromamba, unless rustup has the target. PYTHON
# names an interpreter with pymongo. Usage: bash aarch64.sh [--help]
set -euo pipefail
cd "$(dirname "$0")/../../.."
here=testing/end_to_end/platforms
# shellcheck source=testing/end_to_end/platforms/toolchain.sh
. "$here/toolchain.sh"

if ! { command -v aarch64-linux-gnu-gcc && command -v qemu-aarch64; } >/dev/null; then
    apt-get update -qq
    DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends gcc-aarch64-linux-gnu libc6-dev-arm64-cross qemu-user >/dev/null
fi
if [ -z "${PYTHON:-}" ]; then
    PYTHON=$tools/venv/bin/python
    [ -x "$PYTHON" ] || python3 -m venv "$tools/venv"
    "$PYTHON" -m pip install --quiet --disable-pip-version-check 'pymongo==4.*'
fi

triple=aarch64-unknown-linux-gnu
export CARGO_TARGET_AARCH64_UNKNOWN_LINUX_GNU_LINKER=aarch64-linux-gnu-gcc
cross_cargo "$triple" build --package cstore
arm=$tools/$triple/debug/cstore

# qemu uses 4 KiB pages, but kernels with 16 or 64 KiB pages must be able to load the program too.
alignments=$(aarch64-linux-gnu-readelf --wide --program-headers "$arm" | awk '$1 == "LOAD" { print $NF }' | sort -u)
[ "$alignments" = 0x10000 ] || { echo "the segments of $arm are not aligned to 64 KiB: $alignments" >&2 && exit 1; }

# The Cortex-A72 (Raspberry Pi 4, Graviton 1) has only the first version of the instruction set.
export QEMU_CPU=${QEMU_CPU:-cortex-a72} QEMU_LD_PREFIX=/usr/aarch64-linux-gnu
exec "$PYTHON" -B "$here/mixed_cluster.py" --x86 "${CSTORE:-$target/release/cstore}" --arm "$arm" "$@"
