"""Limits how deeply values are nested, because deeper ones would exhaust the stack of recursive functions."""

from collections.abc import Iterable
from typing import Any

from zkv.documents import limits
from zkv.documents.errors import Code, DocumentError
from zkv.documents.meter import each

_SHORT = 64  # values; fewer need no tick
_CONTAINERS = (dict, list)


def check_depth(value: Any, above: int = 0) -> None:
    """Raise DocumentError if a value, placed `above` levels deep, would exceed `DOCUMENT_LEVELS_MAX` levels."""
    level = [value] if isinstance(value, _CONTAINERS) else []
    left = limits.DOCUMENT_LEVELS_MAX - above
    while level and left >= 0:
        level = [child for item in _children(level) for child in _children(item) if isinstance(child, _CONTAINERS)]
        left -= 1
    if left < 0:
        raise DocumentError(f"more than {limits.DOCUMENT_LEVELS_MAX} levels of objects and arrays", Code.Overflow)


def _children(value: Any) -> Iterable[Any]:
    items = value.values() if isinstance(value, dict) else value
    return items if len(items) < _SHORT else each(items)
