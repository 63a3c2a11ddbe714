"""Converts between the values of the course's routes, which can be any JSON, and stored bytes."""

import json
from math import isfinite
from typing import Final, NoReturn

_COMPACT: Final = (",", ":")
_encoder: Final = json.JSONEncoder(sort_keys=True, separators=_COMPACT)
_BEGINS_JSON: Final = frozenset('"{[-0123456789tfn \t\r\n')


def to_bytes(value: object) -> bytes:
    """Return the bytes that store a JSON value: a string as its UTF-8, and any other value as compact JSON.

    A string that `from_bytes` would take for JSON, such as "42", is stored as JSON too.
    """
    if isinstance(value, str) and _from_text(value) == value:
        return value.encode()
    return json.dumps(value, ensure_ascii=False, separators=_COMPACT).encode()


def from_bytes(data: bytes) -> object:
    """Decode stored bytes as JSON if they are valid JSON, or else return them as text. This reverses `to_bytes`."""
    return _from_text(data.decode(errors="backslashreplace"))


def to_json(body: object) -> bytes:
    """Encode a response's body as the course's web framework does: compact JSON with sorted keys, and a newline."""
    return _encoder.encode(body).encode() + b"\n"


def _from_text(text: str) -> object:
    if text[:1] not in _BEGINS_JSON:
        return text
    try:
        return json.loads(text, parse_constant=_refuse, parse_float=_finite)
    except ValueError, RecursionError:
        return text


def _finite(text: str) -> float:
    number = float(text)
    return number if isfinite(number) else _refuse(text)


def _refuse(constant: str) -> NoReturn:
    """Reject `NaN` and `Infinity`, which Python's decoder accepts although they are not JSON."""
    raise ValueError(constant)
