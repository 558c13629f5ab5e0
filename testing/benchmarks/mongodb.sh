#!/usr/bin/env bash
# Compares three members of Collection Store with three of MongoDB on this machine. Flags go to `compare mongodb` (see --help).
# Usage: bash testing/benchmarks/mongodb.sh [--scale 1,10] [--only TEXT] [--output PREFIX] …
set -euo pipefail
. "$(dirname "$0")/../test_support/harness.sh"
cd "$root"
# conda-forge's MongoDB 8.0 is a debug build, and its 7.0 a release build. Set MONGOD to use another mongod.
require_mongod 7.0

cargo build --release -p cstore -p benchmarks -F benchmarks/bench >&2
exec "$target/release/compare" mongodb --mongod "$MONGOD" --work-dir "$target/compare" "$@"
