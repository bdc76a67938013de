"""Continues a chain after validators have lost their data."""
