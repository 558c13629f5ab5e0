#!/usr/bin/env bash
# Tests search through unchanged clients, against three members whose leader is killed. Installs the clients under the target
# directory. CSTORE defaults to the release build.
# Usage: bash run.sh [--rounds N] [--documents N] [langchain] [llamaindex] [consistency] [large]
#        bash run.sh --functional CHECKOUT    # counts the passing search tests of a checkout of documentdb/functional-tests
set -euo pipefail
. "$(dirname "$0")/../../test_support/harness.sh"
work=$target/search

require_venv "$work/venv" --no-compile --requirement "$here/requirements.txt"

export LANGSMITH_TRACING=false LANGSMITH_TRACING_V2=false PYTHONPYCACHEPREFIX=$work/bytecode
exec "${isolated[@]}" "$work/venv/bin/python" "$here/main.py" --cstore "$CSTORE" --work "$work" "$@"
