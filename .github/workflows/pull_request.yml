# Runs .ci/run. It also runs on main, because a pull request can read only its own cache and that of its base branch.
name: Checks

on:
  pull_request:
  push:
    branches: [main]

permissions:
  contents: read

concurrency:
  group: checks-${{ github.ref }}
  cancel-in-progress: true

jobs:
  checks:
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    # As root on Debian, the script installs what it needs. Tests create network namespaces and mount file systems.
    container:
      image: rust:1.95-bookworm
      options: --init --privileged
    env:
      CARGO_TARGET_DIR: /var/cache/collection-store
      # Incremental caches would exceed the size limit of the cache below.
      CARGO_INCREMENTAL: 0
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - uses: actions/setup-node@v6
        with:
          node-version: 22
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      - run: apt-get update && apt-get install --yes --no-install-recommends python3-venv zstd
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: rustup component add clippy rustfmt
      - uses: actions/cache@v4
        with:
          path: |
            /var/cache/collection-store
            /usr/local/cargo/registry
          key: checks-${{ hashFiles('.github/workflows/pull_request.yml', 'Cargo.lock', 'Cargo.toml', '.ci/steps.sh', 'testing/**/*.sh') }}
      - run: bash .ci/run
      # The next run rebuilds the workspace's own crates anyway.
      - run: cargo clean --workspace
