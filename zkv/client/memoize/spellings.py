"""The other types in which callers can have the same id. An invalidation covers them all, so a hit costs no more."""

import inspect
import re
from collections.abc import Callable, Iterable
from contextlib import suppress
from enum import Enum, EnumType
from types import SimpleNamespace
from typing import Any, Final, get_type_hints
from uuid import UUID

from zkv.client.memoize.arguments import id_as_text
from zkv.core.client.codecs.annotations import annotations_of
from zkv.core.client.codecs.validation import arguments_of, reachable

_INTEGER: Final = re.compile("0|-?[1-9][0-9]{0,99}")
_UUID: Final = re.compile("[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}")
_OBJECT_ID: Final = re.compile("[0-9a-f]{24}")


def spellings_of(value: object, members: Iterable[Enum]) -> list[object]:
    """Return the value, and then each int, str, UUID, ObjectId and one of these `members` that has the same text."""
    if isinstance(value, bool) or (text := id_as_text(value)) is None:
        return [value]
    others: list[object] = [text, *[member for member in members if id_as_text(member) == text]]
    if _INTEGER.fullmatch(text):
        others.append(int(text))
    elif _UUID.fullmatch(text):
        others.append(UUID(text))
    if _OBJECT_ID.fullmatch(text):
        from bson import ObjectId

        others.append(ObjectId(text))
    return [value, *[one for one in others if type(one) is not type(value)]]


def members_in_annotations(function: Callable[..., Any]) -> list[Enum]:
    """Return the members of the enums that the parameters of a function declare. A text does not show its enum."""
    inner, members = inspect.unwrap(function), list[Enum]()
    for name, annotation in annotations_of(inner).items():
        with suppress(NameError, AttributeError, TypeError, SyntaxError):  # it may be only for type checkers
            one = SimpleNamespace(__annotations__={name: annotation})
            kind = get_type_hints(one, getattr(inner, "__globals__", {}))[name]
            enums: list[Any] = [part for part in reachable(kind, arguments_of) if isinstance(part, EnumType)]
            members += [member for enum in enums for member in enum if name != "return"]
    return members
