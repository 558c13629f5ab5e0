#!/usr/bin/env bash
# Packages the program: a Debian package, and a tarball for other systems. Both go to target/package, with their checksums.
# Usage: deploy/package.sh [--no-build] [--target TRIPLE] [deb] [tarball]
#
# --target packages for another Linux architecture, such as aarch64-unknown-linux-gnu. It needs that target's Rust standard library,
# Debian's cross compiler for it, and qemu-user, under which the program writes its man pages.
#
# The same binary gives the same packages, byte for byte: their dates are that of the last commit.
set -euo pipefail
cd "$(dirname "$0")/.."

CARGO_DEB=3.8.0
target=${CARGO_TARGET_DIR:-$PWD/target}
out=$target/package
PATH=$target/tools/bin:$PATH

usage() {
    echo "usage: deploy/package.sh [--no-build] [--target TRIPLE] [deb] [tarball]" >&2 && exit 2
}

build=yes
wanted=()
host=$(rustc --print host-tuple)
triple=$host
while [ $# -gt 0 ]; do
    case $1 in
        --no-build) build=no ;;
        --target) shift && triple=${1:-} ;;
        deb | tarball) wanted+=("$1") ;;
        *) usage ;;
    esac
    shift || usage
done
[[ $triple == *-unknown-linux-* ]] || { echo "packages are for Linux only, not for '$triple'" >&2 && exit 2; }
[ ${#wanted[@]} -gt 0 ] || wanted=(deb tarball)

architecture=${triple%%-*}
release=$target/release
for_target=()
emulator=()
if [ "$triple" != "$host" ]; then
    release=$target/$triple/release
    for_target=(--target "$triple")
    system=${triple/-unknown/}
    emulator=("qemu-$architecture" -L "/usr/$system")
    linker=CARGO_TARGET_$(tr a-z- A-Z_ <<<"$triple")_LINKER
    export "$linker=${!linker:-$system-gcc}"
fi
# Beside the program, where cargo-deb looks for what it packages wherever the target directory is.
parts=$release/package-parts
cstore=("${emulator[@]}" "$release/cstore")

SOURCE_DATE_EPOCH=${SOURCE_DATE_EPOCH:-$(git log -1 --format=%ct)}
export SOURCE_DATE_EPOCH
version=$(sed -n '/^\[workspace.package\]/,/^\[/s/^version = "\(.*\)"/\1/p' Cargo.toml)

make_parts() {
    rm -rf "$parts"
    mkdir -p "$parts/completions" "$out"
    "${cstore[@]}" man --out "$parts/man"
    gzip --best --no-name "$parts"/man/*
    "${cstore[@]}" completions bash >"$parts/completions/cstore.bash"
    "${cstore[@]}" completions zsh >"$parts/completions/_cstore"
    "${cstore[@]}" completions fish >"$parts/completions/cstore.fish"
    python3 deploy/licences.py "$triple" >"$parts/THIRD-PARTY-LICENCES"
    gzip --best --no-name --keep "$parts/THIRD-PARTY-LICENCES"
    cp "$release/cstore" "$parts/cstore"
    # The Debian package's changes: the version, and where to read them.
    printf 'cstore (%s-1) unstable; urgency=medium\n\n  * See changelog.gz.\n\n -- %s  %s\n' "$version" "$maintainer" \
        "$(date --utc --rfc-email --date "@$SOURCE_DATE_EPOCH")" | gzip --best --no-name >"$parts/changelog.Debian.gz"
}

make_deb() {
    if ! cargo deb --version 2>/dev/null | grep -qx "cargo-deb $CARGO_DEB"; then
        # It has little to do: the system's xz compresses.
        cargo install --quiet --locked --debug --no-default-features --root "$target/tools" "cargo-deb@$CARGO_DEB"
    fi
    cargo deb --quiet --package cstore "${for_target[@]}" --no-build --no-strip --compress-system --compress-type gz --maintainer "$maintainer" --output "$out/"
}

make_tarball() {
    local name
    name=cstore-$version-$architecture-linux
    rm -rf "${parts:?}/$name"
    mkdir -p "$parts/$name"
    cp -r "$parts"/{cstore,man,completions,THIRD-PARTY-LICENCES} LICENSE-MIT LICENSE-APACHE README.md CHANGELOG.md docs "$parts/$name/"
    cp -r deploy/service "$parts/$name/service"
    cp deploy/service/INSTALL "$parts/$name/INSTALL"
    rm "$parts/$name/service/INSTALL"
    tar --create --directory "$parts" --sort=name --owner=0 --group=0 --numeric-owner --mode=u=rwX,go=rX \
        --mtime="@$SOURCE_DATE_EPOCH" "$name" | gzip --best --no-name >"$out/$name.tar.gz"
}

# Whoever passes a package on puts himself here, as with Debian's own tools.
maintainer="${DEBFULLNAME:-The Collection Store developers} <${DEBEMAIL:-cstore@localhost}>"
[ "$build" = no ] || cargo build --release --locked "${for_target[@]}"
make_parts
for what in "${wanted[@]}"; do
    "make_$what"
done
(cd "$out" && for file in *.deb *.tar.gz; do [ ! -e "$file" ] || sha256sum "$file" >"$file.sha256"; done)
ls -l "$out"
