#!/usr/bin/env bash
# Twenty queries and reports on real data against three members, each answer compared with the same computed in plain
# JavaScript. Prints the page docs/reference/example_queries.md. Installs driver and data under target/drivers/tour.
# Usage: bash run.sh > docs/reference/example_queries.md (after cargo build --release). With CSTORE_URI it asks that cluster instead of one of its own.
set -euo pipefail
. "$(dirname "$0")/../../../test_support/harness.sh"
work=$target/drivers/tour
port=${CSTORE_BASE_PORT:-20117}
mkdir -p "$work"

cp "$here"/*.mjs "$here/package.json" "$work"
(cd "$work" && npm install --silent --no-audit --no-fund >/dev/null)

uri=${CSTORE_URI:-}
[ -n "$uri" ] || start_cluster "$work/data" "$port"
node "$work/tour.mjs" "$uri"
