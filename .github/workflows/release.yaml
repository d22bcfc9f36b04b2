# Publishes a release for a tag. Started by hand, it stops before that. See docs/internals/releases.md.
# The path of this file is part of the identity that users verify signatures against.
name: release

on:
  push:
    tags: ["v[0-9]*"]
  workflow_dispatch:

permissions:
  contents: read

concurrency: release-${{ github.ref }}

env:
  # The sources name no repository. The packages and the release notes take its address from this variable.
  REPOSITORY_URL: ${{ github.server_url }}/${{ github.repository }}

defaults:
  run:
    shell: bash

jobs:
  ci:
    uses: ./.github/workflows/ci.yaml

  build:
    runs-on: ubuntu-24.04
    # Programs that are linked to the runner's glibc would not start on Debian 12 or RHEL 9.
    container: rust:1-bookworm
    timeout-minutes: 240
    steps:
      - uses: actions/checkout@df4cb1c069e1874edd31b4311f1884172cec0e10 # v6.0.3
        with: {persist-credentials: false}
      - name: Install the compilers
        run: |
          dpkg --add-architecture arm64
          apt-get update
          apt-get install --yes ca-certificates gcc-aarch64-linux-gnu libc6 libc6:arm64 libc6-dev-arm64-cross openssl python3
          # The image takes the cross compiler's copy of glibc, which gets no security updates.
          cp /lib/aarch64-linux-gnu/{ld-linux-aarch64.so.1,libc.so.6,libm.so.6} /usr/aarch64-linux-gnu/lib
          rustup toolchain install
          rustup target add aarch64-unknown-linux-gnu
          rustup component add llvm-tools
      - name: Build
        env:
          TAG: ${{ github.ref_type == 'tag' && github.ref_name || '' }}
        run: |
          # The checkout belongs to the runner's user, not to the container's.
          git config --global --add safe.directory "$PWD"
          version=${TAG#v}
          IMAGE=ghcr.io/${GITHUB_REPOSITORY_OWNER,,}/kvorum:${version:-rehearsal} make release
      - uses: actions/upload-artifact@330a01c490aca151604b8cf639adc76d48f6c5d4 # v5.0.0
        with:
          name: packages
          path: |
            target/packages/kvorum*
            target/packages/SHA256SUMS
          if-no-files-found: error
          compression-level: 0
          overwrite: true

  smoke:
    needs: build
    strategy:
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 20
    steps:
      - uses: actions/checkout@df4cb1c069e1874edd31b4311f1884172cec0e10 # v6.0.3
        with: {persist-credentials: false}
      - uses: actions/download-artifact@018cc2cf5baa6db3ef3c5f8a56943fffe632ef53 # v6.0.0
        with: {name: packages, path: target/packages}
      - run: .github/prepare-runner
      - run: make release-smoke ARCHITECTURES="$(dpkg --print-architecture)"

  # Only this job may write or sign. It compiles nothing, so no dependency's build script sees its tokens.
  publish:
    if: github.event_name == 'push'
    needs: [ci, smoke]
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    permissions:
      contents: write
      packages: write
      id-token: write
    steps:
      - uses: actions/checkout@df4cb1c069e1874edd31b4311f1884172cec0e10 # v6.0.3
        with: {persist-credentials: false}
      - uses: mamba-org/setup-micromamba@d7c9bd84e824b79d2af72a2d4196c7f4300d3476 # v3.0.0
        with: {init-shell: none}
      - uses: actions/download-artifact@018cc2cf5baa6db3ef3c5f8a56943fffe632ef53 # v6.0.0
        with: {name: packages, path: target/packages}
      - name: Push and sign the image and the chart
        env:
          GH_TOKEN: ${{ github.token }}
        run: |
          docker login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<< "$GH_TOKEN"
          make publish SIGN=keyless
      - name: Create the release
        env:
          GH_TOKEN: ${{ github.token }}
          TAG: ${{ github.ref_name }}
        run: |
          # It stays a draft until it has all files. An earlier attempt may have left one.
          if ! gh release view "$TAG" > /dev/null; then
              pages=$REPOSITORY_URL/blob/$TAG
              verify="[Verify the files]($pages/docs/start/install.md#verify-a-release) with \`REPOSITORY_URL=$REPOSITORY_URL\`"
              options=(--notes "[Changes]($pages/CHANGELOG.md). $verify.")
              [[ $TAG != *-* ]] || options+=(--prerelease)
              gh release create "$TAG" --draft --verify-tag --title "kvorum ${TAG#v}" "${options[@]}"
          fi
          gh release upload "$TAG" --clobber target/packages/*
          gh release edit "$TAG" --draft=false
