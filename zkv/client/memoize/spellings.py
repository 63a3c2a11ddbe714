"""The other types in which callers can have the same id.

An invalidation covers those that follow from the id's text, so a hit costs no more. An enum does not follow from it.
"""

import re
from typing import Final
from uuid import UUID

from zkv.client.memoize.arguments import id_as_text

_INTEGER: Final = re.compile("0|-?[1-9][0-9]{0,99}")
_UUID: Final = re.compile("[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}")
_OBJECT_ID: Final = re.compile("[0-9a-f]{24}")


def spellings_of(value: object) -> list[object]:
    """Return the value, and then each int, str, UUID and ObjectId that has the same text."""
    if isinstance(value, bool) or (text := id_as_text(value)) is None:
        return [value]
    others: list[object] = [text]
    if _INTEGER.fullmatch(text):
        others.append(int(text))
    elif _UUID.fullmatch(text):
        others.append(UUID(text))
    if _OBJECT_ID.fullmatch(text):
        from bson import ObjectId

        others.append(ObjectId(text))
    return [value, *[one for one in others if type(one) is not type(value)]]
