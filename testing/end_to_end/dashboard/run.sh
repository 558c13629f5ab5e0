#!/usr/bin/env bash
# The dashboard in a real browser, and `cstore top` in a terminal, while leaders are killed. Takes Chromium or Chrome from PATH
# (root on Debian gets it installed), and installs Playwright's library and the driver under target/drivers. Usage: bash run.sh
# (after cargo build --release; CSTORE names another binary, SCREENSHOTS a directory for pictures)
set -euo pipefail
. "$(dirname "$0")/../../test_support/harness.sh"
work=$target/drivers/dashboard
mkdir -p "$work"

require_browser
npm install --silent --no-audit --no-fund --prefix "$work" playwright-core@1 mongodb@7 >/dev/null
cp "$here"/*.mjs "$here/top.py" "$work"
node "$work/dashboard.mjs" "$browser"
