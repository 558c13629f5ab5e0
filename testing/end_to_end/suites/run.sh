#!/usr/bin/env bash
# Runs PyMongo's integration tests, from its source package, against three members. Fails unless exactly the tests in
# expected_failures.txt fail. Installs the package under the target directory. CSTORE defaults to the release build.
# Usage: bash run.sh [SUITE...], where `collection` stands for PyMongo's test_collection.py
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
target=${CARGO_TARGET_DIR:-$(cd "$here/../../.." && pwd)/target}
version=4.20.0
work=$target/suites/pymongo-$version

if [ ! -e "$work/installed" ]; then
  rm -rf "$work"
  python3 -m venv "$work/venv"
  pip=("$work/venv/bin/pip" --quiet --disable-pip-version-check)
  "${pip[@]}" install "pymongo==$version" 'pytest>=8.2' 'pytest-asyncio>=0.24' pytest-timeout
  "${pip[@]}" download --no-binary pymongo --no-deps --dest "$work" "pymongo==$version"
  # Without the driver's sources, the tests import the installed driver, which has its C extensions.
  tar --extract --gzip --strip-components 1 --directory "$work" --file "$work/pymongo-$version.tar.gz" \
    "pymongo-$version/test" "pymongo-$version/pyproject.toml"
  # Do not look up the host name `server`.
  sed -i 's/socket.gethostbyname("server")/raise OSError/' "$work/test/helpers_shared.py"
  touch "$work/installed"
fi

# The tests use the default port. With only a loopback interface, they cannot reach any other server.
exec unshare --map-root-user --net sh -c 'ip link set lo up && exec "$@"' sh \
  "$work/venv/bin/python" -B "$here/main.py" --cstore "${CSTORE:-$target/release/cstore}" --work "$work" "$@"
