#!/usr/bin/env bash
# `cstore console` in a real browser, against three members with authentication. Installs its libraries under target/drivers.
# Usage: bash run.sh [SCENARIO...]   (after cargo build --release; CSTORE names another binary, SCREENSHOTS a directory for pictures)
set -euo pipefail
. "$(dirname "$0")/../../test_support/harness.sh"
work=$target/drivers/console
mkdir -p "$work"

require_browser
npm install --silent --no-audit --no-fund --prefix "$work" playwright-core@1 mongodb@7 typescript@5 @types/node@20 >/dev/null
cp "$here"/*.mjs "$here/../dashboard/cluster.mjs" "$work"
(cd "$work" && node_modules/.bin/tsc --noEmit --strict --allowJs --skipLibCheck --target es2023 --module node16 main.mjs)
node "$work/main.mjs" "$browser" "$@"
