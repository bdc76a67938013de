"""The accounts with which a node signs transactions."""
