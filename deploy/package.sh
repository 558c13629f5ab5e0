#!/usr/bin/env bash
# Packages the program: a Debian package, and a tarball for other systems. Both go to target/package, with their checksums.
# Usage: deploy/package.sh [--no-build] [deb] [tarball]
#
# The same binary gives the same packages, byte for byte: their dates are that of the last commit.
set -euo pipefail
cd "$(dirname "$0")/.."

CARGO_DEB=3.8.0
target=${CARGO_TARGET_DIR:-$PWD/target}
out=$target/package
# Below target/release, where cargo-deb looks for what it packages wherever the target directory is.
parts=$target/release/package-parts
cstore=$target/release/cstore
PATH=$target/tools/bin:$PATH

build=yes
wanted=()
for word in "$@"; do
    case $word in
        --no-build) build=no ;;
        deb | tarball) wanted+=("$word") ;;
        *) echo "usage: deploy/package.sh [--no-build] [deb] [tarball]" >&2 && exit 2 ;;
    esac
done
[ ${#wanted[@]} -gt 0 ] || wanted=(deb tarball)

SOURCE_DATE_EPOCH=${SOURCE_DATE_EPOCH:-$(git log -1 --format=%ct)}
export SOURCE_DATE_EPOCH
version=$(sed -n '/^\[workspace.package\]/,/^\[/s/^version = "\(.*\)"/\1/p' Cargo.toml)

make_parts() {
    rm -rf "$parts"
    mkdir -p "$parts/completions" "$out"
    "$cstore" man --out "$parts/man"
    gzip --best --no-name "$parts"/man/*
    "$cstore" completions bash >"$parts/completions/cstore.bash"
    "$cstore" completions zsh >"$parts/completions/_cstore"
    "$cstore" completions fish >"$parts/completions/cstore.fish"
    python3 deploy/licences.py >"$parts/THIRD-PARTY-LICENCES"
    gzip --best --no-name --keep "$parts/THIRD-PARTY-LICENCES"
    # Names of functions stay, for what is said of a crash; lines of the source are most of the size and go.
    strip --strip-debug -o "$parts/cstore" "$cstore"
    # The Debian package's changes: the version, and where to read them.
    printf 'cstore (%s-1) unstable; urgency=medium\n\n  * See changelog.gz.\n\n -- %s  %s\n' "$version" "$maintainer" \
        "$(date --utc --rfc-email --date "@$SOURCE_DATE_EPOCH")" >"$parts/changelog.Debian"
}

make_deb() {
    if ! cargo deb --version 2>/dev/null | grep -qx "$CARGO_DEB"; then
        # It has little to do: the system's xz compresses.
        cargo install --quiet --locked --debug --no-default-features --root "$target/tools" "cargo-deb@$CARGO_DEB"
    fi
    cargo deb --quiet --package cstore --no-build --no-strip --compress-system --compress-type gz --maintainer "$maintainer" --output "$out/"
}

make_tarball() {
    local name
    name=cstore-$version-$(uname -m)-linux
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
[ "$build" = no ] || cargo build --release --locked
make_parts
for what in "${wanted[@]}"; do
    "make_$what"
done
(cd "$out" && for file in *.deb *.tar.gz; do [ ! -e "$file" ] || sha256sum "$file" >"$file.sha256"; done)
ls -l "$out"
