# `pre-commit install` makes git run these hooks. They use the locked tools in .venv (`make setup-dev`), like `make lint`.
default_install_hook_types: [pre-commit, pre-push]
repos:
  - repo: local
    hooks:
      - id: ruff-check
        name: ruff check
        entry: .venv/bin/ruff check --force-exclude
        language: system
        types_or: [python, pyi]
      - id: ruff-format
        name: ruff format
        entry: .venv/bin/ruff format --check --force-exclude
        language: system
        types_or: [python, pyi]
      - id: reference-pages
        name: generated pages are up to date
        entry: .venv/bin/python -m pytest -q tests/unit/docs/test_reference_pages.py tests/unit/docs/test_chart_readme.py
        language: system
        files: ^(src/quorumkit/model/.*\.py|src/quorumkit/cli/|charts/quorumkit/|docs/reference/|scripts/)
        pass_filenames: false
      - id: lint
        name: types and import contracts
        entry: make lint
        language: system
        types: [python]
        pass_filenames: false
        stages: [pre-push]
      - id: unit
        name: unit tests
        entry: .venv/bin/python -m pytest -q -n auto tests/unit
        language: system
        pass_filenames: false
        stages: [pre-push]
