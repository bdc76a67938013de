"""Code that all engines share, as they all run geth or a fork of it."""
