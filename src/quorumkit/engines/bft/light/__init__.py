"""Signed headers: a node serves its own, and verifies those of its peers."""
