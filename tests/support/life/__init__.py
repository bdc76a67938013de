"""A consortium of real members that goes through the manual's procedures in random order."""
