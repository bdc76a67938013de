"""Moves a GoQuorum or Clique network to `bft`, with its private contracts."""
