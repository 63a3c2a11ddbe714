"""Keeps the scale of each decimal field at that of the present rows, as a new copy would have it.

Otherwise a deleted 0.125 would let a report return 2.500 for 2.5, and let it accept what a new process refuses.
"""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from zkv.client.reports.columns import Column
from zkv.client.reports.decimals import Digits, places_of


@dataclass(slots=True)
class _Field:
    """A decimal at `path` within the column number `at`. At least `count` rows have the `scale`."""

    at: int
    path: tuple[str, ...]
    has_maps: bool
    digits: Digits
    scale: int = 0
    count: int = 0


class RowScales:
    """A stored table has a further column for each field, with the most places that it has in that row."""

    def __init__(self, columns: Sequence[Column], digits: Mapping[str, Digits]) -> None:
        fields = [
            _Field(at, path, "MAP(" in one.type.template, digits[one.name].at(path))
            for at, one in enumerate(columns)
            for path, kind in one.type.numbers
            if kind == "decimal"
        ]
        self._fields = {f"s{number}": one for number, one in enumerate(fields)}
        self.types = dict.fromkeys(self._fields, "TINYINT")

    def add(self, columns: Sequence[Sequence[Any]]) -> list[list[int]]:
        """Return the further columns of new rows, whose converted values these are."""
        found = []
        for field in self._fields.values():
            found.append(scales := [_scale(one, field.path, field) for one in columns[field.at]])
            if field.scale != field.digits.scale:
                field.scale, field.count = field.digits.scale, 0
            field.count += scales.count(field.scale)
        return found

    def delete(self, count: int) -> None:
        """Note that any rows were deleted."""
        for field in self._fields.values():
            field.count = max(0, field.count - count)

    def narrow(self, table: str, execute: Callable[[str], list[Any]]) -> None:
        """Lower each scale that no row has any more."""
        for name, field in self._fields.items():
            if field.scale and not field.count:
                found = execute(f"SELECT {name}, count(*) FROM {table} GROUP BY 1 ORDER BY 1 DESC LIMIT 1")
                scale, field.count = found[0] if found else (0, 0)
                field.digits.scale = field.scale = scale


def _scale(value: Any, path: tuple[str, ...], field: _Field) -> int:
    """A dict can be a struct or a map. In doubt it counts as both, because too low a scale would round."""
    if type(value) is str:
        return 0 if path else min(places_of(value), field.digits.scale)
    if type(value) is list:
        return max([_scale(one, path, field) for one in value], default=0)
    if type(value) is not dict:
        return 0
    scales = [_scale(one, path[1:], field) for name, one in value.items() if path and name.lower() == path[0]]
    return max([*scales, _scale(list(value.values()), path, field) if field.has_maps else 0])
