"""Finds the differences between the answers of two runs."""

import re

_POSITIONS = re.compile(r"block(Number)?|number|.*imestamp|oldestBlock|parentBeacon.*|transactionIndex|v|yParity|r|s")
"""Fields that differ between any two transactions or blocks. They are compared only with null."""
_DIGEST = re.compile(r"0x(?!0{8})[0-9a-f]{64}\b")
"""A hash that the application does not know, such as that of a block."""


def differences(plain, group, path=""):
    """Yields the path of each value that differs, with both values."""
    if isinstance(plain, dict) and isinstance(group, dict):
        if not path and ("error" in plain) != ("error" in group):
            yield "refused" if "error" in group else "accepted", plain, group
            return
        path += "(node's)" * ("node's" in str(plain.get("hash")))
        for name in sorted({*plain, *group}):
            yield from differences(_value(plain, name), _value(group, name), f"{path}.{name}")
    elif isinstance(plain, list) and isinstance(group, list) and len(plain) == len(group):
        for pair in zip(sorted(plain, key=_transaction), sorted(group, key=_transaction), strict=True):
            yield from differences(*pair, path)
    elif _DIGEST.sub("", repr(plain)) != _DIGEST.sub("", repr(group)):
        yield path, plain, group


def _transaction(value):
    """Orders a list by its transactions, as those of two accounts can come in any order."""
    return re.findall(r"HASH [\w' ]+", str(value))[:1]


def _value(fields, name):
    value = fields.get(name)
    if name == "logsBloom" and value:
        return int(value, 16) > 0
    if name == "message":
        return value.removesuffix("; nothing was sent")
    return value is not None if _POSITIONS.fullmatch(name) else value
