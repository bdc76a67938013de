"""Probes the duties of a running node that its daily work does not prove, and repairs its stores."""
