"""Reads the validators' decisions, casts the node's votes, and carries out expulsions."""
