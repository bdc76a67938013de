"""The validator contract: its source, its ABI and its calls."""
