#!/usr/bin/env bash
# Runs the Helm chart, the manifests and the commands of docs/operations/kubernetes.md on three Kubernetes nodes, inside sandbox.py. Needs
# root, cgroup v1, `minio` on PATH, and Debian's containerd, containernetworking-plugins, podman, netavark, runc, debootstrap and
# iproute2. Installs its other tools under the target directory, and pulls no image. CSTORE defaults to the release build.
# Usage: CSTORE_PREVIOUS=PROGRAM PREVIOUS_RELEASE=COMMIT bash run.sh [--jobs N] [SCENARIO...]
set -euo pipefail
. "$(dirname "$0")/../../test_support/harness.sh"
export KUBERNETES_FILES=$target/kubernetes
tools=$KUBERNETES_FILES/tools

require_conda "$tools" kubelet kubernetes-helm=4 kubernetes-{server,node,client}=1.34 etcd=3 coredns=1
require_pymongo "$KUBERNETES_FILES/venv"
# shellcheck source=testing/end_to_end/witnesses/drivers.sh
. "$here/../witnesses/drivers.sh"

# shellcheck source=testing/end_to_end/podman/images.sh
. "$here/../podman/images.sh"
images=("docker.io/library/$IMAGE" "registry.example/$IMAGE" registry.example/cstore:previous localhost/pause:1)
build --tag "${images[0]}" --tag "${images[1]}"
cp "${CSTORE_PREVIOUS:?}" "$work/context/cstore"
build --tag "${images[2]}"
# Holds the namespaces of each pod.
printf 'FROM localhost/distroless\nCOPY sleep /\nENTRYPOINT ["/sleep", "infinity"]\n' |
    podman build --quiet --layers --pull-never --tag "${images[3]}" --file - "$work/debian/usr/bin"
podman save --quiet --multi-image-archive "${images[@]}" >"$KUBERNETES_FILES/images.tar"
podman image prune --force >/dev/null
git -C "$root" archive --prefix=cstore/ --output="$KUBERNETES_FILES/previous-chart.tgz" "${PREVIOUS_RELEASE:?}:deploy/helm"

PYTHONPATH=$PYTHONPATH:$here/../witnesses PATH=$tools/bin:$PATH exec "$PYTHON" -B "$here/main.py" "$@"
