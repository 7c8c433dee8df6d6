# A pushed tag publishes a release. A manual run is a dry run, which builds the same files and publishes nothing.
# CONTRIBUTING.md has the checklist.
name: Release
on:
  push:
    tags: ["v*"]
  workflow_dispatch:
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
      - run: cargo deny --workspace --all-features check advisories
      - run: .ci/run all
      - uses: actions/upload-artifact@cf430e030ddbb5b0abf93d22962f4752f3646cd9 # v7.0.2
        with:
          name: dist-${{ matrix.architecture }}
          path: target/dist
          if-no-files-found: error
  publish:
    needs: dist
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    permissions:
      contents: write
      packages: write
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - uses: actions/download-artifact@9000827ccba6bdab643e8b6fd33ac0654aef8333 # v8.0.2
        with:
          pattern: dist-*
          path: target/builds
      - name: Derive the version and the names of the images
        run: |
          version=$(sed -n 's/^version = "\(.*\)"$/\1/p' Cargo.toml)
          # The registry accepts only lower-case names.
          image=ghcr.io/${GITHUB_REPOSITORY,,}
          printf '%s\n' "VERSION=$version" "IMAGE=$image" >> "$GITHUB_ENV"
      - name: Verify the builds, and collect the release's files and notes
        run: cargo xtask publish --dry-run "${TAG:-v$VERSION}" target/builds/*
        env:
          TAG: ${{ github.event_name == 'push' && github.ref_name || '' }}
      - name: Load and tag the images
        run: |
          for architecture in x86_64 aarch64; do
            docker load --input "target/publish/assets/roundsman-container-$architecture.tar"
            docker tag "roundsman:$VERSION" "$IMAGE:$VERSION-$architecture"
            docker load --input "target/publish/assets/rebalanser-container-$architecture.tar"
            docker tag "rebalanser:$VERSION" "$IMAGE/rebalanser:$VERSION-$architecture"
          done
          docker image ls
      - name: Keep the result of a dry run
        if: github.event_name != 'push'
        uses: actions/upload-artifact@cf430e030ddbb5b0abf93d22962f4752f3646cd9 # v7.0.2
        with:
          name: release
          path: target/publish
          if-no-files-found: error
      # The images come first: after a failure they can be pushed again, but a release can be created only once.
      - name: Push the images
        if: github.event_name == 'push'
        run: |
          docker login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<< "$GH_TOKEN"
          for image in "$IMAGE" "$IMAGE/rebalanser"; do
            docker push "$image:$VERSION-x86_64"
            docker push "$image:$VERSION-aarch64"
            docker buildx imagetools create --tag "$image:$VERSION" --tag "$image:latest" \
              "$image:$VERSION-x86_64" "$image:$VERSION-aarch64"
          done
        env:
          GH_TOKEN: ${{ github.token }}
      - name: Create the release
        if: github.event_name == 'push'
        run: cargo xtask publish "$GITHUB_REF_NAME" target/builds/*
        env:
          GH_TOKEN: ${{ github.token }}
