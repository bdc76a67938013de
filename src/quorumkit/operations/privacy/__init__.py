"""Lists private contracts, and changes their parties."""
