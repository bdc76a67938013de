"""Votes on validators, rules and roles."""
