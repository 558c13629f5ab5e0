# shellcheck shell=bash
# Sourced by scripts that set `target`. Unless MONGOD is set, installs MongoDB 8.0 from conda-forge and sets it.
if [ -z "${MONGOD:-}" ]; then
  MONGOD=${target:?}/differential/mongodb/bin/mongod
  if [ ! -x "$MONGOD" ]; then
    command -v micromamba >/dev/null || { echo "install micromamba, or set MONGOD to MongoDB 8.0's mongod" >&2 && exit 2; }
    micromamba create --yes --quiet --prefix "$target/differential/mongodb" --channel conda-forge mongodb=8.0 >/dev/null
  fi
fi
