#!/usr/bin/env bash
# Runs unchanged applications against MongoDB 8.0 and cstore, compares their results, and records them in
# docs/applications.md. Installs the applications under the target directory, and mongod from conda-forge unless MONGOD names one.
# CSTORE defaults to the release build.
# Usage: bash run.sh [APP...]
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
target=${CARGO_TARGET_DIR:-$(cd "$here/../../.." && pwd)/target}
work=$target/applications
mkdir -p "$work"

# shellcheck source=testing/end_to_end/differential/mongod.sh
. "$here/../differential/mongod.sh"

# The copy of a manifest records that its installation succeeded.
for suffix in '' -ansible -beam -fiftyone; do
  manifest=requirements$suffix
  cmp -s "$here/$manifest.txt" "$work/$manifest.installed" && continue
  # These applications are large, so each is installed only for a run that includes it.
  [[ -z $suffix || $# -eq 0 || $* == *"${suffix#-}"* ]] || continue
  python3 -m venv "$work/venv$suffix"
  "$work/venv$suffix/bin/pip" install --quiet --disable-pip-version-check --no-compile --requirement "$here/$manifest.txt"
  cp "$here/$manifest.txt" "$work/$manifest.installed"
done
if ! cmp -s "$here/package.json" "$work/package.installed"; then
  cp "$here/package.json" "$work"
  # The applications need no install scripts, which could contact other hosts.
  npm install --loglevel error --no-audit --no-fund --no-update-notifier --ignore-scripts --prefix "$work" >/dev/null
  cp "$here/package.json" "$work/package.installed"
fi
# Node resolves imports from the directory of the script.
cp "$here"/*.mjs "$here/../drivers/node_memory_server.mjs" "$work"

# With only a loopback interface, an application can neither report usage nor reach a service on a default port.
isolated=(unshare --map-root-user --net sh -c 'ip link set lo up && exec "$@"' sh)
if ! "${isolated[@]}" true 2>/dev/null; then
  echo "warning: cannot create a network namespace; the applications run with access to the network" >&2
  isolated=(env)
fi

PYTHONPATH=$here/../differential exec "${isolated[@]}" "$work/venv/bin/python" "$here/compare.py" \
  --mongod "$MONGOD" --cstore "${CSTORE:-$target/release/cstore}" --work "$work" "$@"
