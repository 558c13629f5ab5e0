#!/usr/bin/env bash
# Lints the Helm chart, and installs, upgrades and runs it on a Kubernetes API server with a stand-in for the kubelet. Needs root
# and the ports 31000-31999. Installs its tools under the target directory. CSTORE defaults to the release build; HELM names
# another version of Helm. Usage: bash run.sh [SCENARIO...]
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
target=${CARGO_TARGET_DIR:-$(cd "$here/../../.." && pwd)/target}
tools=$target/helm/tools
python=$target/helm/venv/bin/python

[ -x "$tools/bin/kube-apiserver" ] ||
    micromamba create --yes --quiet --prefix "$tools" --channel conda-forge \
        kubernetes-helm=4 kubernetes-server=1.34 kubernetes-client=1.34 etcd=3 >/dev/null
[ -x "$python" ] || python3 -m venv "$target/helm/venv"
"$python" -m pip install --quiet --disable-pip-version-check 'pymongo==4.*' 'kubernetes-validate==1.37.*'

export CSTORE=${CSTORE:-$target/release/cstore} PATH=$tools/bin:$target/helm/venv/bin:$PATH
exec "$python" -B "$here/main.py" "$@"
