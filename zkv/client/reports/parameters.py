"""Converts the values of a report's parameters to those that its columns have."""

from collections.abc import Hashable, Mapping, Sequence, Set
from contextlib import suppress
from datetime import UTC, datetime, time
from decimal import Decimal
from enum import Enum
from typing import Any

from bson import Decimal128, ObjectId

from zkv.client.models.text_forms import is_stored_as_text
from zkv.client.reports.casts import FRACTION, Precision, precision_of
from zkv.client.reports.decimals import Digits
from zkv.client.reports.limits import DECIMAL_DIGITS_MAX
from zkv.client.reports.plans import Values
from zkv.client.reports.zones import UTC_NAME
from zkv.errors import InvalidRequest


class Parameters:
    """The converted `values`. Raises InvalidRequest.

    - `digits` covers the decimals, and the texts that DuckDB would round to the type of a column beside them.
    - `precisions` has the place of each value on which the exactness of a query can depend, with its class and form.
    - `are_naive` has, for each datetime, whether it lacks a zone.
    """

    def __init__(self, given: Values) -> None:
        self.digits = Digits()
        self.precisions: list[tuple[int, type, Precision]] = []
        self._place = 0
        self.are_naive: set[bool] = set()
        self.values: list[Any] | dict[str, Any]
        if isinstance(given, Mapping) and all(isinstance(name, str) for name in given):
            self.values = {name: self._converted(one) for name, one in given.items()}
        elif isinstance(given, Sequence) and not isinstance(given, str | bytes | bytearray):
            self.values = [self._converted(one) for one in given]
        else:
            what = f"the values of a report are a list, or a dict with names, not {type(given).__name__}"
            raise InvalidRequest(what, advice="write `[value]` for one ?, or `{'name': value}` for $name")

    @property
    def names(self) -> tuple[str, ...] | int:
        """The names of the values, or else their number."""
        return tuple(self.values) if isinstance(self.values, dict) else len(self.values)

    @property
    def form(self) -> Hashable:
        """All of the values that decides whether a query is exact."""
        return self.names, *self.precisions

    def _converted(self, value: Any) -> Any:
        self._place += 1
        if isinstance(value, Enum):
            return self._converted(value.value)
        if isinstance(value, Decimal | Decimal128):
            return self._decimal(value if isinstance(value, Decimal) else value.to_decimal())
        if isinstance(value, datetime):
            self.are_naive.add(value.utcoffset() is None)
            self.precisions.append((self._place, datetime, Precision(has_zone=value.utcoffset() is not None)))
            return value if value.utcoffset() is None else value.astimezone(UTC).replace(tzinfo=None)
        if isinstance(value, Mapping):
            return {self._converted(key): self._converted(one) for key, one in value.items()}
        if isinstance(value, list | tuple):
            return self._items(list(value))
        if isinstance(value, Set):
            items = self._items(list(value))
            with suppress(TypeError):  # a set is stored sorted; items that Python cannot compare stay as they are
                items.sort()
            return items
        if isinstance(value, str) and (any(precision := precision_of(value)) or value == UTC_NAME):
            self.precisions.append((self._place, str, precision))
        if isinstance(value, str) and FRACTION.fullmatch(value) and self.digits.add(Decimal(value)) is None:
            self.digits.scale = DECIMAL_DIGITS_MAX  # so only a report with decimals is refused
        is_text = isinstance(value, ObjectId) or (is_stored_as_text(type(value)) and not isinstance(value, time))
        return str(value) if is_text else value

    def _items(self, items: list[Any]) -> list[Any]:
        """DuckDB gives all items one type, which is a float if one of them is."""
        if any(isinstance(one, Decimal) for one in items):
            items = [Decimal(repr(one)) if type(one) in (int, float) else one for one in items]
        return list(map(self._converted, items))

    def _decimal(self, value: Decimal) -> Decimal:
        if (text := self.digits.add(value)) is None:
            what = f"a decimal among the values is not finite, or they need more than {DECIMAL_DIGITS_MAX} digits"
            raise InvalidRequest(what, advice="round it with `quantize`")
        self.precisions.append((self._place, Decimal, Precision(len(text.partition(".")[2]))))
        return Decimal(text)


def with_cut_times(value: Any) -> Any:
    """Return converted values with each datetime cut to milliseconds."""
    if isinstance(value, dict):
        return {with_cut_times(key): with_cut_times(one) for key, one in value.items()}
    if isinstance(value, list):
        return list(map(with_cut_times, value))
    return value.replace(microsecond=value.microsecond // 1_000 * 1_000) if isinstance(value, datetime) else value
