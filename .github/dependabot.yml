# Python's lock files are made by `make lock`, which Dependabot cannot run; the workflow "Audit" checks them.
version: 2
updates:
  - package-ecosystem: gomod
    directories: [/rpc, /src/quorumkit/engines/bft/module_cometbft]
    schedule:
      interval: daily
    ignore: # another minor line of a client needs work on Quorumkit
      - dependency-name: github.com/ethereum/go-ethereum
        update-types: ["version-update:semver-major", "version-update:semver-minor"]
      - dependency-name: github.com/cometbft/cometbft
        update-types: ["version-update:semver-major", "version-update:semver-minor"]
  - package-ecosystem: pip
    directory: /
    schedule:
      interval: weekly
  - package-ecosystem: github-actions
    directory: /
    schedule:
      interval: weekly
