"""Gives applications their URLs, accounts and ether."""
