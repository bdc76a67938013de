"""Runs a node's health checks on what its daily work does not prove, and repairs its stores."""
