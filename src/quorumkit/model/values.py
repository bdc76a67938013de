"""Parses numbers, ether amounts, accounts and YAML as users write them.

Accepts every unambiguous spelling. A YAML parser loses the original text of a scalar: an account without quotes becomes
a number, and 1e23 becomes a float that is not 10²³. So `load_yaml` keeps the text until the type is known.
"""

from __future__ import annotations

import json
import re
from collections.abc import Callable, Mapping
from fractions import Fraction
from typing import Any

from pydantic import BaseModel, ConfigDict, GetCoreSchemaHandler, GetJsonSchemaHandler, ValidationInfo, field_validator
from pydantic.json_schema import JsonSchemaValue
from pydantic_core import CoreSchema, PydanticKnownError, core_schema

from quorumkit.ethereum.hashing import checksum_address

WEI_PER = {"wei": 1, "gwei": 10**9, "ether": 10**18, "eth": 10**18}
"""Supported units of ether amounts."""

_MAX_LENGTH = 100
"""Maximum characters of a number; no field accepts a longer one."""

_EXACT = 2**53
"""Floats represent every integer exactly up to this value (IEEE 754), but not beyond it."""

_AMOUNT = re.compile(r"(?P<number>[0-9][0-9_.]*)\s*(?P<unit>[A-Za-z]+)")
_DURATION = re.compile(r"(?P<number>[0-9]*\.?[0-9]+)\s*(?P<unit>[a-z]+)")
_SECONDS_PER: dict[str, int | Fraction] = {
    "ms": Fraction(1, 1000),
    "s": 1,
    "sec": 1,
    "m": 60,
    "min": 60,
    "h": 3600,
    "d": 86_400,
}
_HEX = re.compile(r"0x[0-9a-fA-F]+")
_EXPONENT = re.compile(r"[0-9]+(\.[0-9]+)?[eE]\+?[0-9]{1,3}")
_DECIMAL = re.compile(r"[1-9][0-9]*(_[0-9]+)*|0")
_ADDRESS = re.compile(r"(?:0x)?(?P<digits>[0-9a-fA-F]{40})")


def parse_integer(value: Any) -> Any:
    """Parses an integer in any unambiguous spelling, such as `0x539`, `1e22`, `5.0` and `"1337"`. Returns other values
    unchanged, including ambiguous ones such as `"010"`, so that the field's validation refuses them."""
    if isinstance(value, float):
        return int(value) if value.is_integer() and abs(value) < _EXACT else value
    if not isinstance(value, str) or len(value) > _MAX_LENGTH:
        return value
    text = value.strip()
    if _HEX.fullmatch(text):
        return int(text, 16)
    if _DECIMAL.fullmatch(text):
        return int(text)
    if _EXPONENT.fullmatch(text):
        return _whole(Fraction(text), value)
    return value


def parse_duration(value: Any, unit: str = "s") -> Any:
    """Converts a duration with a unit, such as `500ms`, `30s`, `1.5m`, `2h` or `1m30s`, to a number of `unit`. Returns
    other values unchanged."""
    if not isinstance(value, str) or len(value) > _MAX_LENGTH:
        return value
    text = value.strip().lower()
    digits = text.removeprefix("-")
    parts = _DURATION.findall(digits)
    if not parts or _DURATION.sub("", digits).strip() or any(each not in _SECONDS_PER for _, each in parts):
        return value
    total = sum((Fraction(number) * _SECONDS_PER[each] for number, each in parts), Fraction()) / _SECONDS_PER[unit]
    total *= 1 if digits == text else -1
    return int(total) if total.denominator == 1 else float(total)


def parse_wei(value: Any) -> Any:
    """Parses an amount of ether to wei: a number, with or without quotes, or a number with a unit, such as `1000 ether`
    or `20 gwei`. Returns other values unchanged, so that the field's validation refuses them."""
    value = parse_integer(value)
    if not isinstance(value, str) or len(value) > _MAX_LENGTH:
        return value
    match = _AMOUNT.fullmatch(value.strip())
    if match is None or (wei := WEI_PER.get(match["unit"].lower())) is None:
        return value
    try:
        return _whole(Fraction(match["number"]) * wei, value)
    except ValueError:
        return value


def format_ether(wei: int) -> str:
    """Formats an amount in ether, without rounding: `9999.5 ether`."""
    whole, rest = divmod(wei, WEI_PER["ether"])
    return f"{whole}{f'.{rest:018}'.rstrip('0') if rest else ''} ether"


def _whole(number: Fraction, fallback: Any) -> Any:
    return int(number) if number.denominator == 1 else fallback


def account_address(value: str) -> str:
    """Checks an account address and returns it as written, with 0x.

    Raises:
        ValueError: the value is not an address, or its capital letters show a typing error (EIP-55).
    """
    address = address_as_written(value)
    if problem := mistyped(address):
        raise ValueError(problem)
    return address


def address_as_written(value: str) -> str:
    """Like `account_address`, without the EIP-55 check, for networks created before that check existed.

    Raises:
        ValueError: the value is not an address.
    """
    match = _ADDRESS.fullmatch(value)
    if match is None:
        raise ValueError(f"{value!r} is not an account address (0x and 40 hexadecimal digits)")
    return "0x" + match["digits"]


def mistyped(address: str) -> str | None:
    """An error message if the address has a wrong EIP-55 checksum; None if the checksum is right or absent."""
    digits = address.removeprefix("0x")
    if digits in (digits.lower(), digits.upper()) or "0x" + digits == checksum_address(digits.lower()):
        return None
    return (
        f"{address} has a wrong EIP-55 checksum (its capital letters), so it is probably mistyped; "
        "if it is correct, write it in lower case"
    )


def distinct_accounts(value: Any) -> Any:
    """Refuses a mapping in which two keys are spellings of the same account.

    Raises:
        ValueError: an account is repeated, or a key is a number, whose original digits are lost.
    """
    if not isinstance(value, Mapping):
        return value
    seen: dict[str, Any] = {}
    for key in value:
        if isinstance(key, int) and not isinstance(key, bool):
            raise ValueError(f"put the account in quotes: YAML read it as the number {key}, perhaps '0x{key:040x}'")
        if isinstance(key, str) and _ADDRESS.fullmatch(key):
            account = key.lower().removeprefix("0x")
            if account in seen:
                raise ValueError(f"{seen[account]} and {key} are the same account")
            seen[account] = key
    return dict(value)


class _WrittenInt(int):
    """An integer with its original text. Two are equal only if their texts are equal."""

    text = ""

    def __eq__(self, other: object) -> bool:
        return isinstance(other, _WrittenInt) and self.text == other.text

    def __hash__(self) -> int:
        return hash(self.text)

    def __str__(self) -> str:
        return self.text


class _WrittenFloat(float):
    """A float with its original text."""

    text: str


def load_yaml(text: str) -> Any:
    """Loads a YAML 1.2 document. Keys keep their original text. Numbers that a float cannot represent, such as 1e23,
    become exact integers.

    Raises:
        ruamel.yaml.error.YAMLError: the document is invalid or repeats a key.
    """
    from ruamel.yaml import YAML
    from ruamel.yaml.constructor import SafeConstructor

    class Constructor(SafeConstructor):
        """Keeps the original text of numbers."""

    def written_int(constructor: SafeConstructor, node: Any) -> Any:
        number = _WrittenInt(constructor.construct_yaml_int(node))
        number.text = node.value
        return number

    def written_float(constructor: SafeConstructor, node: Any) -> Any:
        number = _WrittenFloat(constructor.construct_yaml_float(node))
        number.text = node.value
        return number

    Constructor.add_constructor("tag:yaml.org,2002:int", written_int)
    Constructor.add_constructor("tag:yaml.org,2002:float", written_float)
    yaml = YAML(typ="safe", pure=True)
    yaml.Constructor = Constructor
    return _plain(yaml.load(text))


def load_json(text: str) -> Any:
    """Loads a JSON document. Numbers such as 1e+21, as JavaScript and spreadsheets write them, become exact integers.

    ValueError: the text is not JSON.
    """
    return json.loads(text, parse_float=lambda number: _exact(number, float(number)))


def _exact(written: str, number: float) -> int | float:
    return whole if isinstance(whole := parse_integer(written), int) else float(number)


def _plain(value: Any) -> Any:
    if isinstance(value, dict):
        result: dict[Any, Any] = {}
        for key, part in value.items():
            key_text = key.text if isinstance(key, (_WrittenInt, _WrittenFloat)) else key
            if key_text in result:
                raise _repeated(key_text)
            result[key_text] = _plain(part)
        return result
    if isinstance(value, list):
        return [_plain(part) for part in value]
    if isinstance(value, _WrittenInt):
        return int(value)
    if isinstance(value, _WrittenFloat):
        return _exact(value.text, value)
    return value


def _repeated(key: object) -> Exception:
    from ruamel.yaml.constructor import DuplicateKeyError

    return DuplicateKeyError(problem=f'found duplicate key "{key}"')


# Checks of a new network's chain id.


MAX_EXACT_INTEGER = 2**53 - 1
"""The largest integer that JavaScript represents exactly (`Number.MAX_SAFE_INTEGER`). Most wallets and libraries use
JavaScript numbers."""

CHAINS = {
    1: "Ethereum",
    10: "OP Mainnet",
    56: "BNB Smart Chain",
    61: "Ethereum Classic",
    100: "Gnosis",
    137: "Polygon",
    8453: "Base",
    17000: "Holesky",
    42161: "Arbitrum One",
    42220: "Celo",
    43114: "Avalanche",
    59144: "Linea",
    560048: "Hoodi",
    11155111: "Sepolia",
}
"""Large public networks, by chain id (EIP-155)."""


def chain_id_too_large(chain_id: int) -> str | None:
    """The reason why tools cannot use the chain id; None if they can."""
    if chain_id <= MAX_EXACT_INTEGER:
        return None
    return (
        f"chain_id: {chain_id} is larger than {MAX_EXACT_INTEGER} (2^53 - 1), "
        "so wallets and JavaScript tools would round it"
    )


def chain_id_taken(chain_id: int) -> str | None:
    """A warning if a public network uses the chain id; None if none does."""
    if chain_id not in CHAINS:
        return None
    return (
        f"chain id {chain_id} belongs to {CHAINS[chain_id]}: wallets confuse the two networks, "
        "and a transaction signed for one network is valid on the other; choose another one with --chain-id"
    )


def minor_line(version: str) -> str:
    """Returns the part of a version that its patch releases share: `1.17`."""
    return version.rpartition(".")[0]


def version_numbers(version: str) -> tuple[int, ...]:
    """The numbers of a version, for comparison."""
    return tuple(int(number) for number in version.split("."))


# Base classes for validated data.


class StrictModel(BaseModel):
    """A model that refuses unknown fields and text in place of numbers. Instances are immutable."""

    # Validators are built on first use, as most commands and each node's start use only a few models.
    model_config = ConfigDict(defer_build=True, extra="forbid", frozen=True, strict=True)


class Part(StrictModel):
    """Base class of the spec's sections. Integers may have any unambiguous spelling."""

    @field_validator("*", mode="before")
    @classmethod
    def _as_people_write_it(cls, value: Any, info: ValidationInfo) -> Any:
        number = cls.model_fields[str(info.field_name)].annotation in (int, int | None)
        return parse_integer(value) if number else value


class OneOf:
    """Restricts a field to the values of a registry, with the same errors and JSON Schema as a `Literal`."""

    def __init__(self, values: Callable[[], tuple[str, ...]]) -> None:
        self.values = values

    def __get_pydantic_core_schema__(self, source: Any, handler: GetCoreSchemaHandler) -> CoreSchema:
        return core_schema.no_info_before_validator_function(self._check, handler(source))

    def __get_pydantic_json_schema__(self, schema: CoreSchema, handler: GetJsonSchemaHandler) -> JsonSchemaValue:
        return handler(schema) | {"enum": list(self.values())}

    def _check(self, value: Any) -> Any:
        if value not in self.values():
            *others, last = map(repr, self.values())
            expected = f"{', '.join(others)} or {last}" if others else last
            raise PydanticKnownError("literal_error", {"expected": expected})
        return value
