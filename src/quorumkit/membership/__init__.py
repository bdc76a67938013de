"""The exchange: nodes make their own keys, agree on a genesis over HTTP, and then keep their members in step."""
