"""Checks a machine or a running network."""
