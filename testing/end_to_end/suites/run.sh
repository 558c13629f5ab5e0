#!/usr/bin/env bash
# Runs PyMongo's integration tests, from its source package, against three members. Fails unless exactly the tests in
# expected_failures.txt fail. Installs the package under the target directory. CSTORE defaults to the release build.
# Usage: bash run.sh [SUITE...], where `collection` stands for PyMongo's test_collection.py
set -euo pipefail
. "$(dirname "$0")/../../test_support/harness.sh"
version=4.20.0
work=$target/suites/pymongo-$version

require_venv "$work/venv" "pymongo==$version" 'pytest>=8.2' 'pytest-asyncio>=0.24' pytest-timeout
if [ ! -e "$work/installed" ]; then
  "$work/venv/bin/pip" --quiet download --no-binary pymongo --no-deps --dest "$work" "pymongo==$version"
  # Without the driver's sources, the tests import the installed driver, which has its C extensions.
  tar --extract --gzip --strip-components 1 --directory "$work" --file "$work/pymongo-$version.tar.gz" \
    "pymongo-$version/test" "pymongo-$version/pyproject.toml"
  # Do not look up the host name `server`.
  sed -i 's/socket.gethostbyname("server")/raise OSError/' "$work/test/helpers_shared.py"
  touch "$work/installed"
fi

# The tests use the default port. With only a loopback interface, they cannot reach any other server.
exec "${isolated[@]}" "$work/venv/bin/python" -B "$here/main.py" --cstore "$CSTORE" --work "$work" "$@"
