"""Votes with a validator key that stays in a device."""
