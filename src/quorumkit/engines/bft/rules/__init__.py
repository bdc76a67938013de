"""The rules contract: its source, its ABI and its calls."""
