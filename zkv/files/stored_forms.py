"""Checks the values of the classes that an outline names, and converts them to the forms that models store."""

import re
from collections.abc import Callable
from datetime import timedelta
from functools import partial
from ipaddress import IPv4Address, IPv4Interface, IPv4Network, IPv6Address, IPv6Interface, IPv6Network
from pathlib import PurePosixPath
from typing import Any, Final

import msgspec
from bson import Binary, Decimal128, Int64, Regex, Timestamp

from zkv.files.written_dates import read_time

_CLOCK: Final = re.compile(r"(-?)([0-9]+):([0-5][0-9])(?::([0-5][0-9](?:\.[0-9]+)?))?")
_DAYS: Final = re.compile(r"(-?[0-9]+) days?(?:,? \+?(.*:.*))?")
_NUMBER: Final = re.compile(r"-?[0-9]+(?:\.[0-9]+)?")


class NeedsModel(Exception):
    """Only the code of the model can say whether it reads the value."""


def stored_form(class_name: str, value: Any) -> Any:
    """Return the value as a model stores one of this class. Raises NeedsModel, ValueError and OverflowError."""
    if class_name in _READERS:
        return _READERS[class_name](value)
    if value in ([], {}) and class_name in ("list", "dict", "set", "frozenset"):
        return value
    raise NeedsModel


def _seconds(value: Any) -> float:
    """Read seconds, hours and minutes as in 7:45 or 7:45:30, also after `2 days`, or ISO 8601 as in PT7H45M."""
    if isinstance(value, bool) or not isinstance(value, int | float | str):
        raise ValueError(value)
    if not isinstance(value, str) or _NUMBER.fullmatch(value := value.strip()):
        return timedelta(seconds=float(value)).total_seconds()
    if days := _DAYS.fullmatch(value):  # each part has its own sign
        return timedelta(days=int(days[1]), seconds=_seconds(days[2] or 0)).total_seconds()
    if clock := _CLOCK.fullmatch(value):
        length = timedelta(hours=int(clock[2]), minutes=int(clock[3]), seconds=float(clock[4] or 0))
        return (-length if clock[1] else length).total_seconds()
    return msgspec.convert(value, timedelta).total_seconds()


def _finite(value: Any) -> Any:
    if isinstance(value, Decimal128) and not value.to_decimal().is_finite():
        raise NeedsModel  # pydantic refuses it unless the field allows it
    return value


def _instance(kind: type, value: Any) -> Any:
    if not isinstance(value, kind):
        raise ValueError(value)
    return value


def _text(read: Callable[[str], object], value: Any) -> str:
    return str(read(_instance(str, value)))


_ADDRESSES: Final = (IPv4Address, IPv4Interface, IPv4Network, IPv6Address, IPv6Interface, IPv6Network)
_READERS: Final[dict[str, Callable[[Any], object]]] = {
    "time": partial(_text, read_time),
    "timedelta": _seconds,
    "Decimal": _finite,
    "SecretStr": partial(_text, str),
    "Int64": lambda value: Int64(_instance(int, value)),
    **dict.fromkeys(("Path", "PurePath", "PosixPath", "PurePosixPath"), partial(_text, PurePosixPath)),
    **{kind.__name__: partial(_text, kind) for kind in _ADDRESSES},
    **{kind.__name__: partial(_instance, kind) for kind in (bytes, Binary, Decimal128, Regex, Timestamp)},
}
