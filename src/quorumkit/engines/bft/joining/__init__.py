"""Gives the chain to a node that is new, or was away for long."""
