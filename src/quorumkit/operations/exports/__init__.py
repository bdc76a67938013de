"""Exports the state of accounts, and reads it as the first state of a new network."""
