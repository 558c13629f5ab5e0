# shellcheck shell=bash
# Sourced: sets `browser` to Chromium or Chrome from PATH. Root on Debian gets it installed.
find_browser() { command -v chromium || command -v google-chrome; }
if ! find_browser >/dev/null && [ "$(id -u)" = 0 ]; then
  apt-get update -qq
  DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends chromium >/dev/null
fi
# shellcheck disable=SC2034
browser=$(find_browser) || { echo "this test needs chromium or google-chrome on PATH" >&2; exit 1; }
