# All logic is in .ci/run and xtask. CONTRIBUTING.md has the checklist.
name: Release
on:
  push:
    tags: ["v*"]
permissions:
  contents: read
jobs:
  # One job builds, tests and uploads the packages, so the published files are the tested ones.
  dist:
    strategy:
      matrix:
        include:
          - { architecture: x86_64, runner: ubuntu-24.04 }
          - { architecture: aarch64, runner: ubuntu-24.04-arm }
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 150
    container:
      image: rust:1.95-bookworm
      # The tests create namespaces, and need an init process that reaps orphans.
      options: --privileged --init
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0
          persist-credentials: false
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      - run: git config --global --add safe.directory "$PWD"
      - run: .ci/run all
      - uses: actions/upload-artifact@v7
        with:
          name: ${{ matrix.architecture }}
          path: target/dist
          if-no-files-found: error
  publish:
    needs: dist
    runs-on: ubuntu-24.04
    permissions:
      contents: write
    steps:
      - uses: actions/checkout@v5
      - uses: actions/download-artifact@v8
        with:
          path: target/builds
      - run: cargo xtask publish "$GITHUB_REF_NAME" target/builds/*
        env:
          GH_TOKEN: ${{ github.token }}
