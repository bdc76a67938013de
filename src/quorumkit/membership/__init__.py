"""Identity exchange: nodes make their own keys and agree on a genesis over HTTP."""
