name: CI

on:
  push:
    branches: [main]
  pull_request:
  # These two run all slow tests, of which a push runs one share.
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
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0 # tests run earlier releases, and the number of commits chooses the share of slow tests
          persist-credentials: false
      - uses: actions/setup-python@v5
        with:
          python-version: "3.11"
          cache: pip
          cache-dependency-path: requirements*.lock
      - uses: actions/setup-go@v5
        with:
          go-version-file: rpc/go.mod
          cache-dependency-path: "**/go.sum"
      - name: Install the programs that tests use
        run: |
          sudo apt-get update
          sudo apt-get install --yes --no-install-recommends age haproxy prometheus softhsm2 wrk
      - name: Create a cluster
        uses: helm/kind-action@v1
        with:
          cluster_name: kind
      - run: .ci/run ${{ (github.event_name == 'schedule' || github.event_name == 'workflow_dispatch') && 'slow' || '' }}
        env:
          QUORUMKIT_TEST_IMAGE_LOADER: kind load docker-image
      - name: Keep the reports
        if: failure()
        uses: actions/upload-artifact@v4
        with:
          name: reports
          path: |
            build/ci/*.log
            build/ci/*.txt
            build/ci/failures
            build/slow
