#!/usr/bin/env bash
# Lints and renders the Helm chart; ../kubernetes runs it. Installs its tools under the target directory. CSTORE defaults to the
# release build; HELM names another version of Helm. Usage: bash run.sh
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
target=${CARGO_TARGET_DIR:-$(cd "$here/../../.." && pwd)/target}
tools=$target/helm/tools
python=$target/helm/venv/bin/python

[ -x "$tools/bin/helm" ] ||
    micromamba create --yes --quiet --prefix "$tools" --channel conda-forge kubernetes-helm=4 >/dev/null
[ -x "$python" ] || python3 -m venv "$target/helm/venv"
"$python" -m pip install --quiet --disable-pip-version-check 'kubernetes-validate==1.37.*'

export CSTORE=${CSTORE:-$target/release/cstore} PATH=$tools/bin:$target/helm/venv/bin:$PATH
exec "$python" -B "$here/main.py"
