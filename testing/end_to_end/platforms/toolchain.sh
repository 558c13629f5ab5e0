# shellcheck shell=bash
# Sourced from the repository's root, after harness.sh, by the scripts that build for another platform.
tools=${target:?}/cross

# Runs a cargo command for another target, without debug data, in target/cross. If rustup has not installed that target's standard
# library, it is compiled from source, by conda-forge's build of the workspace's Rust version.
# Usage: cross_cargo TARGET COMMAND [ARGUMENT...]
cross_cargo() (
    triple=$1 command=$2
    shift 2
    export CARGO_TARGET_DIR=$tools CARGO_PROFILE_DEV_DEBUG=false CARGO_PROFILE_DEV_DEBUG_ASSERTIONS=false
    export CARGO_PROFILE_TEST_DEBUG=false
    if [ ! -d "$(rustc --print target-libdir --target "$triple")" ]; then
        version=$(sed -n 's/^rust-version = "\(.*\)"/\1/p' Cargo.toml)
        rust=$tools/rust-$version
        require_conda "$rust" cargo --no-deps "rust=$version.0" "rust-src=$version.0" "rust-std-$(rustc --print host-tuple)=$version.0"
        export PATH=$rust/bin:$PATH RUSTC_BOOTSTRAP=1
        set -- -Zbuild-std "$@"
    fi
    cargo "$command" --locked --target "$triple" "$@"
)
