# Builds and checks the packages of a tag, and keeps them as an artifact. Publishes nothing.
name: Release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  packages:
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/setup-python@v6
        with:
          python-version: "3.11"
      - uses: actions/setup-go@v6
        with:
          go-version: "1.26" # with its newest patch: go.mod names the oldest Go that works
          check-latest: true
          cache: false # a release is built from source only
      - name: Install the cross-compiler and the emulator
        run: |
          sudo apt-get update
          sudo apt-get install --yes --no-install-recommends gcc-aarch64-linux-gnu libc6-dev-arm64-cross qemu-user-static
      - run: make release TAG="$GITHUB_REF_NAME"
        env:
          ALLOW_OUTDATED: ${{ vars.ALLOW_OUTDATED }}
      - run: make clients MACHINE=aarch64
      - name: Start the aarch64 programs
        run: |
          unzip -q dist/quorumkit_clients-*_aarch64.whl -d "$RUNNER_TEMP/aarch64"
          cd "$RUNNER_TEMP/aarch64/quorumkit_clients/bin"
          for client in geth-* cometbft-*; do qemu-aarch64-static "$client" version; done
          qemu-aarch64-static quorumkit-rpc-* --help
      - uses: actions/upload-artifact@v6
        with:
          name: packages
          path: dist/
