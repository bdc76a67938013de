"""The version of CometBFT that a node runs, and the common switch to another (`model/versions.py`)."""
