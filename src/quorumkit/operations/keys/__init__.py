"""Manages the API keys and private keys of an operator's nodes."""
