"""The other types in which callers can have the same id, date or amount.

An invalidation covers those that follow from the id's text, so a hit costs no more. An enum does not follow from it.
"""

import re
from contextlib import suppress
from datetime import date, datetime
from decimal import Decimal
from typing import Final
from uuid import UUID

from zkv.client.memoize.arguments import id_as_text

_INTEGER: Final = re.compile("0|-?[1-9][0-9]{0,99}")
_UUID: Final = re.compile("[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}")
_DECIMAL: Final = re.compile(r"-?[0-9]+\.[0-9]+")
_DATE: Final = re.compile("[0-9]{4}-[0-9]{2}-[0-9]{2}([T ].+)?")
_OBJECT_ID: Final = re.compile("[0-9a-f]{24}")


def spellings_of(value: object) -> list[object]:
    """Return the value, and then each int, str, UUID, ObjectId, date, time or Decimal that has the same text."""
    if isinstance(value, date) or type(value) is Decimal:
        return [value, value.isoformat() if isinstance(value, date) else str(value)]
    if isinstance(value, bool) or (text := id_as_text(value)) is None:
        return [value]
    others: list[object] = [text]
    if _INTEGER.fullmatch(text):
        others.append(int(text))
    elif _UUID.fullmatch(text):
        others.append(UUID(text))
    elif _DECIMAL.fullmatch(text):
        others.append(Decimal(text))
    elif found := _DATE.fullmatch(text):
        with suppress(ValueError):
            others.append((datetime if found[1] else date).fromisoformat(text))
    if _OBJECT_ID.fullmatch(text):
        from bson import ObjectId

        others.append(ObjectId(text))
    return [value, *[one for one in others if type(one) is not type(value)]]
