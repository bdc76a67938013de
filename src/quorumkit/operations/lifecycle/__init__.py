"""Creates, starts, stops and upgrades a network."""
