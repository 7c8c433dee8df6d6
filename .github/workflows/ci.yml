# All logic is in .ci/run, which also runs on any Debian machine.
name: CI
on:
  push:
    branches: [main]
  pull_request:
  workflow_dispatch:
permissions:
  contents: read
jobs:
  ci:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    container:
      image: rust:1.100.1-bookworm
      # The tests create namespaces, and need an init process that reaps orphans.
      options: --privileged --init
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          fetch-depth: 0
          persist-credentials: false
      - uses: mamba-org/setup-micromamba@f457c30a868e4760d3a6fcea5f25dc655b8edf39 # v3.2.1
        id: linters
        with:
          micromamba-version: 2.0.5-0
          init-shell: none
          environment-name: linters
          # Keep these versions the same in ci.yml and release.yml.
          create-args: actionlint=1.7.12 biome=2.4.10 cargo-deny=0.19.0 lychee=0.23.0 mdbook=0.5.2 nodejs=26
      # xtask installs the latest version of a linter only if it finds none on the PATH.
      - run: echo "$LINTERS/bin" >> "$GITHUB_PATH"
        env:
          LINTERS: ${{ steps.linters.outputs.environment-path }}
      - run: git config --global --add safe.directory "$PWD"
      - run: .ci/run
