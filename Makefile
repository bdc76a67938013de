# Quorumkit. `make` lists the targets.

# The first Python on PATH for which all locked packages have wheels (scripts/setup.py), or else a newer one.
PYTHON ?= $(shell for newest in 14 99; do for p in python3 python3.14 python3.13 python3.12 python3.11; do \
	$$p -c "import sys; sys.exit(not 11 <= sys.version_info[1] <= $$newest)" 2>/dev/null && { echo $$p; exit; }; done; done)
DIR ?= mynet
N ?= 5
PYTEST_ARGS ?=
BENCH_ARGS ?=

# The tests start many interpreters, which should not compile the package each time.
unexport PYTHONDONTWRITEBYTECODE

bin := .venv/bin
# Fixed options, so that a lock file changes only where a version does. It names no package index.
# Keep extras, or pip treats `coverage[toml]` as unpinned.
compile := $(bin)/uv pip compile --quiet --universal --no-strip-extras --python-version 3.11 --generate-hashes \
	--no-emit-index-url --no-emit-find-links --no-header

.PHONY: help up down test test-go test-python test-costly test-costly-go test-costly-python test-all bench lint format lock contracts protocol docs site clients outdated release setup setup-dev

help: ## Show this list
	@awk -F ':.*## ' '/^[a-z-]*:.*## / { printf "  make %-12s %s\n", $$1, $$2 }' $(MAKEFILE_LIST)

up: setup_options = --fetch-go-modules
up: setup ## Start five nodes in ./mynet and verify them (N=5 DIR=mynet)
	@$(bin)/quorumkit up -n $(N) --verify $(DIR)

down: setup ## Stop the nodes; their chain and keys stay
	@$(bin)/quorumkit down $(DIR)

# Each half leaves a processor idle at times: Go while it compiles one large package, and pytest while it collects.
test: setup-dev ## Run the quick tests of Go and Python, and a real network (PYTEST_ARGS="-k verify")
	@$(MAKE) --no-print-directory --jobs 2 --keep-going test-go test-python

test-go: setup-dev
	@$(bin)/python scripts/go.py test-quick

# The real networks take longest, so they begin first. Each worker imports all files that pytest is given.
unit_and_smoke = $(shell grep -rl --include='*.py' mark.smoke tests/network) tests/unit
workers = -n auto --dist worksteal

test-python: setup-dev
	@$(bin)/python -m pytest $(unit_and_smoke) -m "(smoke or not network) and not costly and not slow" $(workers) $(PYTEST_ARGS)

test-costly: setup-dev ## Run the unit tests that take too long for `make test`
	@$(MAKE) --no-print-directory --jobs 2 --keep-going test-costly-go test-costly-python

test-costly-go: setup-dev
	@$(bin)/python scripts/go.py test-costly

test-costly-python: setup-dev
	@$(bin)/python -m pytest $(unit_and_smoke) -m "(smoke or not network) and costly and not slow" $(workers) $(PYTEST_ARGS)

test-all: ## Run all checks and tests, which takes hours; needs Docker and a cluster (see `.ci/run --help`)
	@.ci/run all

bench: setup-dev ## Run the benchmarks, and print the rows of benchmarks/README.md (BENCH_ARGS=up)
	@$(bin)/python benchmarks/all.py $(BENCH_ARGS)

lint: setup-dev ## Check style and types
	@$(bin)/ruff check
	@$(bin)/ruff format --check
	@$(bin)/mypy
	@$(bin)/lint-imports --no-logo --cache-dir .mypy_cache/imports
	@! command -v gofmt >/dev/null || ! gofmt -l rpc | sed 's/$$/: not formatted; run make format/' | grep .
	@$(bin)/python scripts/go.py vet ./...

format: setup-dev ## Format the code
	@$(bin)/ruff check --fix
	@$(bin)/ruff format
	@! command -v gofmt >/dev/null || gofmt -w rpc

docs: setup-dev ## Regenerate the reference pages, and build the site
	@$(bin)/python scripts/reference.py
	@$(bin)/python scripts/surface.py --update
	@$(bin)/python scripts/chart_readme.py
	@$(MAKE) --no-print-directory site

site: setup-dev ## Build the manual as a site in ./build/site; a broken link is an error
	@$(bin)/mkdocs build

lock: setup-dev ## Regenerate the lock files (LOCK_ARGS=--upgrade for newer versions)
	@$(compile) $(LOCK_ARGS) pyproject.toml --group build --output-file requirements.lock
	@$(compile) $(LOCK_ARGS) pyproject.toml --group build --group dev --constraint requirements.lock \
		--output-file requirements-dev.lock
	@$(bin)/python scripts/wheels.py

protocol: setup-dev ## Regenerate the code for CometBFT's application interface
	@$(bin)/python scripts/abci_protocol.py

contracts: ## Recompile the contracts (needs Node.js)
	@cd src/quorumkit/ethereum/solidity && npx --yes --package solc@0.8.28 -- node compile.mjs
	@cd examples/settlement && npx --yes solc@0.8.28 --optimize --abi --bin -o compiled Settlement.sol
	@cd src/quorumkit/engines/bft/validators && npx --yes --package solc@0.8.37 -- node compile.mjs
	@cd src/quorumkit/engines/bft/rules && npx --yes --package solc@0.8.37 -- node compile.mjs

clients: setup ## Build the package quorumkit-clients in ./dist (MACHINE=aarch64 for ARM64)
	@$(bin)/python scripts/clients_wheel.py $(if $(MACHINE),--machine $(MACHINE))

outdated: setup-dev ## Name newer patch releases of geth, CometBFT and Go
	@$(bin)/python scripts/outdated.py

release: setup-dev ## Build the packages in ./dist and check them (TAG=v0.1.0, ALLOW_OUTDATED=1)
	@$(bin)/python scripts/release.py $(if $(TAG),--tag $(TAG)) $(if $(filter 1,$(ALLOW_OUTDATED)),--allow-outdated)

setup: # installs the packages for `up`
	@$(call set_up,$(setup_options))

setup-dev: # installs the packages for `test` and `lint`
	@$(call set_up,--dev)

define set_up
test -n "$(PYTHON)" || { echo "error: no Python 3.11 or newer on PATH; name one: make PYTHON=/path/to/python" >&2; exit 1; }; \
	$(PYTHON) scripts/setup.py $(1)
endef
