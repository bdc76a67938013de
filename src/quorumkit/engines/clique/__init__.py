"""geth 1.13 with Clique. The GoQuorum engine builds on it."""
