"""Tells as which key a model reads a stored one. BSON has only text keys, so `dict[int, str]` reads "007" as "7"."""

from collections.abc import Mapping
from contextlib import suppress
from datetime import date, datetime
from decimal import Decimal
from enum import Enum
from types import GenericAlias
from typing import Any, Final, Literal
from uuid import UUID

from zkv.client.models.building import by_either_library
from zkv.client.models.shapes import Shape
from zkv.client.models.text_forms import ALL_TEXTS, TIME_TEXTS, changed_texts, is_stored_as_text
from zkv.documents.scalars.numbers import text_of

_CHANGED: Final[dict[type, tuple[str, ...]]] = {  # as in `text_forms`
    int: (r"[^0-9-]|^0.|^-0",),
    UUID: (r"[^0-9a-f-]|^[^-]{9}",),
    date: (r"^(?:.{11}|[0-9]*$|-)|[^0-9-]",),
    datetime: (r"[^0-9 :.+-]|^[^ ]*$", *(one.replace("^", "^.{10} ", 1) for one in TIME_TEXTS)),
    Decimal: (r"[^0-9.-]|^-?(?:0[0-9]|\.|0\.0{6})|\.$|^-0$",),
    bool: (r"^(?:[^TF]|.$|.{1,4}[A-Z])",),
}


def changed_keys(shape: Shape) -> tuple[str, ...]:
    """List regular expressions of which each key that a read of this dict changes matches one."""
    if shape.keys.allows(str) or shape.keys.allows(object):
        return ()
    found = list(changed_texts(shape.keys))
    for kind, _ in shape.keys.options:
        if kind is not Literal and not issubclass(kind, Enum | str) and not is_stored_as_text(kind):
            found += _CHANGED.get(kind, ALL_TEXTS)
    return tuple(dict.fromkeys(found))


def read_key(shape: Shape, key: str) -> str:
    """Return the text that a write would store for what a read of this dict makes of a key."""
    for annotation in shape.keys.annotations:
        with suppress(Exception):  # any error of a validator
            [read] = by_either_library(GenericAlias(dict, (annotation, None)), {key: None})
            return text_of(read.value if isinstance(read, Enum) else read)
    return key


def with_read_keys(shape: Shape, stored: Mapping[str, Any]) -> dict[str, Any]:
    """Return a stored dict with the keys that a read makes of its own. It is shorter if two of them become one."""
    if not changed_keys(shape):
        return dict(stored)
    return {read_key(shape, key): one for key, one in stored.items()}
