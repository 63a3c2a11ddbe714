"""The order of an array's elements, as `$push` and `$sortArray` ask for it."""

from collections.abc import Mapping
from typing import Any

from zkv.documents.meter import each
from zkv.documents.values import MISSING
from zkv.documents.values.collated import in_order
from zkv.documents.values.paths import split


def sort_elements(values: list[Any], order: int | Mapping[str, int]) -> list[Any]:
    """Return the elements sorted as a whole (1 or -1), or by fields of theirs. Equal ones keep their order."""
    if isinstance(order, int):
        return in_order(values, values, reverse=order < 0)
    result = list(values)
    for path, direction in reversed(list(order.items())):
        parts = split(path)
        result = in_order(result, [_field(value, parts) for value in each(result)], reverse=direction < 0)
    return result


def _field(value: Any, parts: list[str]) -> Any:
    for part in parts:
        value = value.get(part, MISSING) if isinstance(value, Mapping) else MISSING
    return None if value is MISSING else value
