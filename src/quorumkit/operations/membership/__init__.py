"""Adds, replaces and removes the members of a running network, and lists their open decisions."""
