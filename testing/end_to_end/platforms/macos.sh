#!/usr/bin/env bash
# Type-checks the workspace and its tests for macOS on Apple silicon, from Linux. Nothing is linked or run, and no C code is compiled.
# Needs micromamba, unless rustup has the target. Usage: bash macos.sh
set -euo pipefail
. "$(dirname "$0")/../../test_support/harness.sh"
cd "$root"
# shellcheck source=testing/end_to_end/platforms/toolchain.sh
. testing/end_to_end/platforms/toolchain.sh

triple=aarch64-apple-darwin
# C code needs Apple's SDK. An override for a crate's `links` key skips its build script.
skipped=()
for library in $(cargo metadata --locked --format-version 1 --filter-platform "$triple" | grep -oE '"links":"(ring_core|zstd|mimalloc)[^"]*' | cut -d '"' -f 4); do
    skipped+=(--config "target.$triple.$library.rustc-link-lib=[]")
done
# SQLite's build script also writes the bindings, so it has to run; this makes it assume a system library.
export LIBSQLITE3_SYS_USE_PKG_CONFIG=1
cross_cargo "$triple" check --workspace --all-targets --keep-going "${skipped[@]}"
