name: CI

on:
  push:
    branches: [main]
  pull_request:
  # These two run all tests, of which a push runs a core and a share.
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.event_name }}-${{ github.ref }}
  cancel-in-progress: true

jobs:
  ci:
    runs-on: ubuntu-24.04
    timeout-minutes: ${{ (github.event_name == 'schedule' || github.event_name == 'workflow_dispatch') && 360 || 90 }}
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0 # tests run earlier releases, and the number of commits is the turn of the rotation
          persist-credentials: false
      - uses: actions/setup-python@v6
        with:
          python-version: |
            3.14
            3.11
      - uses: actions/setup-go@v6
        with:
          go-version: "1.26"
          check-latest: true
          cache: false
      - uses: actions/setup-node@v5
        with:
          node-version: "22"
      - name: Install micromamba, with which .ci/run installs Vault and SeaweedFS
        uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      - name: Install Compose 1
        run: |
          sudo apt-get update
          sudo apt-get install --yes --no-install-recommends docker-compose
      - name: Prepare rootless Docker
        run: |
          sudo sysctl kernel.apparmor_restrict_unprivileged_userns=0
          if ! command -v dockerd-rootless.sh; then
            cd "$RUNNER_TEMP"
            apt-get download docker.io
            dpkg --extract docker.io_*.deb docker
            sudo install docker/usr/share/docker.io/contrib/dockerd-rootless.sh /usr/local/bin
          fi
      - name: Create a cluster
        uses: helm/kind-action@v1
        with:
          cluster_name: kind
      # Root can install the other programs, and create the network namespaces and mounts that some tests need. A test
      # that skips for lack of a program fails the run.
      - name: Run the checks and tests
        run: |
          git config --global --add safe.directory "$PWD"
          sudo --preserve-env env "PATH=$PATH" "HOME=$HOME" .ci/run ${MODE:+"$MODE"} ${SINCE:+--since "$SINCE"}
        env:
          MODE: ${{ (github.event_name == 'schedule' || github.event_name == 'workflow_dispatch') && 'all' || '' }}
          SINCE: ${{ github.event.pull_request.base.sha || github.event.before }}
          QUORUMKIT_TEST_IMAGE_LOADER: kind load docker-image
      - name: Keep the reports
        if: failure()
        uses: actions/upload-artifact@v6
        with:
          name: reports
          path: |
            build/ci/*/*.log
            build/ci/*/*.txt
            build/ci/*/results.jsonl
            build/ci/failures

  # What a developer does on a Mac. The other tests need Linux.
  macos:
    runs-on: macos-15
    timeout-minutes: 45
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/setup-python@v6
        with:
          python-version: "3.14"
      - name: Start and verify five nodes
        run: make up down
      - name: Follow the tutorial, and use the pytest fixture
        run: |
          make setup-dev
          .venv/bin/pytest tests/network/test_macos.py
