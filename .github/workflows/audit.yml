# Looks for newer patch releases and known vulnerabilities. It leaves out Clique's geth 1.13, which gets no more fixes.
name: Audit

on:
  schedule:
    - cron: "23 5 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  outdated:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: actions/setup-python@v5
        with:
          python-version: "3.11"
      - uses: actions/setup-go@v5
        with:
          go-version: stable
          cache: false
      - run: make outdated

  govulncheck:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    strategy:
      fail-fast: false
      matrix:
        include:
          - folder: rpc
            packages: ./... github.com/ethereum/go-ethereum/cmd/geth
          - folder: src/quorumkit/engines/bft/module_cometbft
            packages: github.com/cometbft/cometbft/cmd/cometbft
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: actions/setup-go@v5
        with:
          go-version: stable
          cache: false
      - run: go install golang.org/x/vuln/cmd/govulncheck@latest
      - run: govulncheck -C ${{ matrix.folder }} ${{ matrix.packages }}

  pip-audit:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: actions/setup-python@v5
        with:
          python-version: "3.11"
      - run: pip install pip-audit
      - run: pip-audit --disable-pip --require-hashes --requirement requirements.lock
      - run: pip-audit --disable-pip --require-hashes --requirement requirements-dev.lock
