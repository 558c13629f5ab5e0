# Builds and tests the artifacts of each platform. For a tag, it attaches them to a draft release. It uploads to no registry.
name: Release

on:
  push:
    tags: ['v*']
  workflow_dispatch:

permissions:
  contents: read

jobs:
  linux:
    strategy:
      fail-fast: false
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 150
    # The build system's glibc limits where the binary runs, and Debian 12's is older than the runner's.
    container:
      image: rust:1.95-bookworm
      options: --init
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - uses: actions/setup-node@v6
        with:
          node-version: 22
      - run: apt-get update && apt-get install --yes --no-install-recommends python3-venv
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - name: Build with profile-guided optimization
        run: |
          rustup component add llvm-tools
          python3 -m venv target/training
          target/training/bin/pip install --quiet 'pymongo==4.*'
          program=$(target/training/bin/python deploy/optimize.py)
          echo "CSTORE=$program" >>"$GITHUB_ENV"
      - name: Package and test
        run: bash .ci/check_packages tarball deb wheel npm
      - uses: actions/upload-artifact@v6
        with:
          name: ${{ matrix.runner }}
          path: target/package/
          if-no-files-found: error

  images:
    needs: linux
    strategy:
      fail-fast: false
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 20
    defaults:
      run:
        # Naming the shell enables pipefail.
        shell: bash
    steps:
      - uses: actions/download-artifact@v7
        with:
          name: ${{ matrix.runner }}
      - name: Build both images from the tarball
        run: |
          mkdir context
          tar --extract --file cstore-*-linux.tar.gz --directory context --strip-components 1
          version=$(context/cstore --version | cut -d ' ' -f 2)
          echo "VERSION=$version" >>"$GITHUB_ENV"
          build=(docker build --file context/deploy/container/Containerfile --build-arg PROGRAM=prebuilt)
          "${build[@]}" --tag "cstore:$version" context
          "${build[@]}" --tag "cstore:$version-mongo" --target mongo context
      - name: Start each image
        run: |
          for image in "cstore:$VERSION" "cstore:$VERSION-mongo"; do
            docker run --detach --name member "$image"
            docker exec member cstore health --wait 60 || { docker logs member && exit 1; }
            docker rm --force --volumes member
          done
      - name: Save the images
        run: |
          file=cstore-images-$VERSION-$(uname -m).tar.gz
          docker save "cstore:$VERSION" "cstore:$VERSION-mongo" | gzip >"$file"
          sha256sum "$file" >"$file.sha256"
      - uses: actions/upload-artifact@v6
        with:
          name: ${{ matrix.runner }}-images
          path: cstore-images-*
          if-no-files-found: error

  macos:
    strategy:
      fail-fast: false
      matrix:
        runner: [macos-15, macos-15-intel]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - uses: actions/setup-node@v6
        with:
          node-version: 22
      - run: rustup toolchain install 1.95 --profile minimal && rustup default 1.95
      - run: cargo build --release --locked --package cstore
      - name: Package and test
        run: bash .ci/check_packages tarball wheel npm
      - uses: actions/upload-artifact@v6
        with:
          name: ${{ matrix.runner }}
          path: target/package/
          if-no-files-found: error

  draft:
    if: github.ref_type == 'tag'
    needs: [linux, images]
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v7
        with:
          pattern: ubuntu-*
          merge-multiple: true
      - run: sha256sum --check ./*.sha256
      - name: Check that the tag names the version
        run: test -f "cstore-${GITHUB_REF_NAME#v}-x86_64-linux.tar.gz"
      - run: gh release create "$GITHUB_REF_NAME" --draft --verify-tag --notes 'See CHANGELOG.md.' ./*
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}

  # A job of its own, so that a slow or failed macOS build does not hold back the Linux artifacts.
  attach-macos:
    needs: [draft, macos]
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v7
        with:
          pattern: macos-*
          merge-multiple: true
      - run: sha256sum --check ./*.sha256
      - run: gh release upload "$GITHUB_REF_NAME" --clobber ./*
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
