"""One application at the plain URL and at a group's URL, and the comparison of its answers."""
