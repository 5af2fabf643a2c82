# Builds the packages, the clients and the image for a tag such as v1.2.3 or v1.2.3-rc.1, and attaches them to a draft release.
# Pushes the image and the chart to the container registry of this repository.
name: Release

on:
  push:
    tags: ["v[0-9]+.[0-9]+.[0-9]+*"]

permissions:
  contents: read

concurrency:
  group: release-${{ github.ref }}

defaults:
  run:
    shell: bash

jobs:
  build:
    name: Build for ${{ matrix.arch }}
    strategy:
      matrix:
        include:
          - { arch: x86_64, runner: ubuntu-24.04 }
          - { arch: aarch64, runner: ubuntu-24.04-arm }
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 90
    env:
      RUSTUP_TOOLCHAIN: 1.100.1
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      # Without llvm-tools, Redis and OpenSSL, the program would be built without profile-guided optimisation.
      - name: Install Rust and Redis
        run: |
          rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal --component llvm-tools
          tests/install redis-server=redis-server openssl=openssl
      - name: Compare the tag with the version
        run: |
          version=$(cargo metadata --locked --no-deps --format-version 1 | jq -r '.packages[] | select(.name == "redlockd").version')
          if [ "$GITHUB_REF_NAME" != "v$version" ]; then
            echo "The tag is $GITHUB_REF_NAME, but the version in Cargo.toml is $version." >&2
            exit 1
          fi
      - run: packaging/build
      - uses: actions/upload-artifact@v6
        with:
          name: ${{ matrix.arch }}
          path: target/packages/
          if-no-files-found: error
          retention-days: 7

  image:
    name: Image for ${{ matrix.arch }}
    strategy:
      matrix:
        include:
          - { arch: x86_64, runner: ubuntu-24.04 }
          - { arch: aarch64, runner: ubuntu-24.04-arm }
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - run: packaging/image "${GITHUB_REF_NAME#v}" "$GITHUB_SERVER_URL/$GITHUB_REPOSITORY" image
      - uses: actions/upload-artifact@v6
        with:
          name: image-${{ matrix.arch }}
          path: image/
          if-no-files-found: error
          retention-days: 7

  clients:
    name: Pack the Python and TypeScript clients
    # This runner has Python.
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - uses: actions/setup-node@v6
        with:
          node-version: 26
      - run: packaging/clients target/clients
      - uses: actions/upload-artifact@v6
        with:
          name: clients
          path: target/clients/
          if-no-files-found: error
          retention-days: 7

  publish:
    name: Push the image and the chart
    needs: [build, image, clients]
    # This runner has buildah and Helm.
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    permissions:
      contents: read
      packages: write
    env:
      REGISTRY: ghcr.io
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v7
        with:
          pattern: image-*
          path: built
      - name: Log in
        env:
          TOKEN: ${{ github.token }}
        run: |
          buildah login --username "$GITHUB_ACTOR" --password-stdin "$REGISTRY" <<<"$TOKEN"
          helm registry login --username "$GITHUB_ACTOR" --password-stdin "$REGISTRY" <<<"$TOKEN"
      - run: packaging/publish "${GITHUB_REF_NAME#v}" "$REGISTRY/$GITHUB_REPOSITORY" built/*/image-*.tar.gz

  draft:
    name: Draft the release
    needs: [build, image, clients]
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    permissions:
      contents: write
    steps:
      # Each artifact gets its own directory.
      - uses: actions/download-artifact@v7
        with:
          path: built
      - name: Merge the architectures
        run: |
          mkdir release
          # Both builds have the npm launcher, the notes and the checksums. Any other name must be unique.
          rm built/aarch64/npm-launcher-*
          sed -i '/ npm-launcher-/d' built/aarch64/SHA256SUMS
          cp built/x86_64/release-notes.md .
          cat built/*/SHA256SUMS >release/SHA256SUMS
          rm built/*/release-notes.md built/*/SHA256SUMS
          # Unlike cp, ln fails if the name is taken.
          ln built/*/* release/
          cd release
          sha256sum --check --strict SHA256SUMS
      - name: Create the draft
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
        run: |
          is_prerelease=false
          if [[ ${GITHUB_REF_NAME%%+*} == *-* ]]; then is_prerelease=true; fi
          gh release create "$GITHUB_REF_NAME" --draft --prerelease="$is_prerelease" --verify-tag --title "redlockd ${GITHUB_REF_NAME#v}" --notes-file release-notes.md release/*
