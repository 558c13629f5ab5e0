#!/usr/bin/env bash
# Lints and renders the Helm chart; ../kubernetes runs it. Installs its tools under the target directory. CSTORE defaults to the
# release build; HELM names another version of Helm. Usage: bash run.sh
set -euo pipefail
. "$(dirname "$0")/../../test_support/harness.sh"
tools=$target/helm/tools

require_conda "$tools" helm kubernetes-helm=4
require_venv "$target/helm/venv" 'kubernetes-validate==1.37.*'

export PATH=$tools/bin:$target/helm/venv/bin:$PATH
exec python -B "$here/main.py"
