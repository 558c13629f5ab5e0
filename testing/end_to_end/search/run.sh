#!/usr/bin/env bash
# Tests search through unchanged clients, against three members whose leader is killed. Installs the clients under the target
# directory. CSTORE defaults to the release build.
# Usage: bash run.sh [--rounds N] [--documents N] [langchain] [llamaindex] [consistency] [large]
#        bash run.sh --functional CHECKOUT    # counts the passing search tests of a checkout of documentdb/functional-tests
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
target=${CARGO_TARGET_DIR:-$(cd "$here/../../.." && pwd)/target}
work=$target/search

# The copy of the manifest records that its installation succeeded.
if ! cmp -s "$here/requirements.txt" "$work/requirements.installed"; then
  python3 -m venv "$work/venv"
  "$work/venv/bin/pip" install --quiet --disable-pip-version-check --no-compile --requirement "$here/requirements.txt"
  cp "$here/requirements.txt" "$work/requirements.installed"
fi

export LANGSMITH_TRACING=false LANGSMITH_TRACING_V2=false PYTHONPATH=$here/../migration PYTHONPYCACHEPREFIX=$work/bytecode
# With only a loopback interface, a client can neither report usage nor reach another server, and the members' ports are free.
exec unshare --map-root-user --net sh -c 'ip link set lo up && exec "$@"' sh \
  "$work/venv/bin/python" "$here/main.py" --cstore "${CSTORE:-$target/release/cstore}" --work "$work" "$@"
