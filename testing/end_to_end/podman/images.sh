# shellcheck shell=bash
# Sourced after harness.sh. Keeps Podman's storage under the target directory, makes the base images localhost/debian and
# localhost/distroless from Debian's packages, and defines IMAGE and `build`, which runs the Containerfile on $CSTORE.
work=${target:?}/containers
mkdir -p "$work"

export CONTAINERS_CONF=$work/containers.conf CONTAINERS_STORAGE_CONF=$work/storage.conf
# Podman limits the length of this path.
state=/run/cstore-podman-$(cksum <<<"$work" | cut -d ' ' -f 1)
cat >"$CONTAINERS_STORAGE_CONF" <<END
[storage]
driver = "overlay"
graphroot = "$work/storage"
runroot = "$state/storage"
END
# Nothing here needs systemd, or limits above the caller's.
cat >"$CONTAINERS_CONF" <<END
[containers]
log_driver = "k8s-file"
default_ulimits = ["nofile=$(ulimit -Hn):$(ulimit -Hn)", "nproc=4096:4096"]
[engine]
runtime = "runc"
cgroup_manager = "cgroupfs"
events_logger = "file"
tmp_dir = "$state/engine"
[network]
network_backend = "netavark"
network_config_dir = "$work/networks"
END

if ! podman image exists localhost/debian; then
    [ -d "$work/debian" ] || {
        debootstrap --variant=minbase bookworm "$work/debian.partial" >/dev/null
        mv "$work/debian.partial" "$work/debian"
    }
    # As the distroless image, this one has the C libraries and no program.
    (cd "$work/debian" && tar --create lib lib64 tmp usr/lib64 usr/lib/*-linux-gnu/{ld-*,libc.so.6,libm.so.6,libgcc_s.so.1}) |
        podman import --quiet - localhost/distroless
    tar --create --directory "$work/debian" --exclude '*.deb' . | podman import --quiet - localhost/debian
fi

# The files of a release tarball that the Containerfile uses.
mkdir -p "$work/context"
cp "$CSTORE" "$work/context/cstore"
cp "${root:?}"/LICENSE-{MIT,APACHE} "$work/context"
(cd "$root" && python3 deploy/licences.py) >"$work/context/THIRD-PARTY-LICENCES"
version=$("$work/context/cstore" --version | cut -d ' ' -f 2)
export IMAGE=cstore:$version

# The OCI format has no health check.
build() {
    podman build --quiet --layers --format docker --pull-never --network host --file "$root/deploy/container/Containerfile" \
        --build-arg PROGRAM=prebuilt --build-arg DEBIAN_IMAGE=localhost/debian --build-arg DISTROLESS_IMAGE=localhost/distroless \
        "$@" "$work/context"
}
