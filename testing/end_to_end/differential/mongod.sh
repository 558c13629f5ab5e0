# shellcheck shell=bash
# Sourced by scripts that set `target`. Unless MONGOD is set, installs MongoDB 8.0 (or `mongodb_version`) from conda-forge and sets it.
if [ -z "${MONGOD:-}" ]; then
  mongodb_prefix=${target:?}/differential/mongodb${mongodb_version:+-$mongodb_version}
  MONGOD=$mongodb_prefix/bin/mongod
  if [ ! -x "$MONGOD" ]; then
    command -v micromamba >/dev/null || { echo "install micromamba, or set MONGOD to MongoDB ${mongodb_version:-8.0}'s mongod" >&2 && exit 2; }
    micromamba create --yes --quiet --prefix "$mongodb_prefix" --channel conda-forge "mongodb=${mongodb_version:-8.0}" >/dev/null
  fi
fi
