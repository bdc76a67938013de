# Looks for newer patch releases and known vulnerabilities. It leaves out Clique's geth 1.13 and CometBFT 0.40.0, which
# get no more fixes.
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
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/setup-python@v6
        with:
          python-version: "3.11"
      - uses: actions/setup-go@v6
        with:
          go-version: "1.27" # NEWEST in go_toolchain.py
          check-latest: true
          cache: false
      - run: make outdated

  # Checks the programs as users get them, so the standard library is that of the Go which builds them.
  govulncheck:
    runs-on: ubuntu-24.04
    timeout-minutes: 45
    env:
      QUORUMKIT_CACHE: ${{ github.workspace }}/build/cache
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/setup-python@v6
        with:
          python-version: "3.11"
      - uses: actions/setup-go@v6
        with:
          go-version: stable
          cache: false
      - run: go install golang.org/x/vuln/cmd/govulncheck@latest
      - run: make setup
      - name: Build the programs of a new network with the packaged Go
        run: |
          mkdir -p "$RUNNER_TEMP/no-go"
          ln -s /bin/false "$RUNNER_TEMP/no-go/go"
          PATH="$RUNNER_TEMP/no-go:$PATH" .venv/bin/quorumkit up -n 1 "$RUNNER_TEMP/net"
          .venv/bin/quorumkit down "$RUNNER_TEMP/net"
      - name: Check the programs
        run: |
          failed=0
          for name in geth cometbft quorumkit-rpc; do
            govulncheck -mode binary "$QUORUMKIT_CACHE"/engines/"$name"-*/"$name" || failed=1
          done
          exit "$failed"

  pip-audit:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/setup-python@v6
        with:
          python-version: "3.11"
      - run: pip install pip-audit
      - run: pip-audit --disable-pip --require-hashes --requirement requirements.lock
      - run: pip-audit --disable-pip --require-hashes --requirement requirements-dev.lock
