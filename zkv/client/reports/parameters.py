"""Converts the values of a report's parameters to those that its columns have."""

from collections.abc import Callable, Hashable, Mapping, Sequence, Set
from contextlib import suppress
from datetime import UTC, datetime, time
from decimal import Decimal
from enum import Enum
from typing import Any, Final

from bson import Decimal128, ObjectId

from zkv.client.models.text_forms import is_stored_as_text
from zkv.client.reports.casts import FRACTION, is_power_of_ten, precision_of
from zkv.client.reports.comparisons import is_huge
from zkv.client.reports.decimals import Digits
from zkv.client.reports.limits import DECIMAL_DIGITS_MAX
from zkv.client.reports.plans import Values
from zkv.client.reports.zones import NAIVE_MARK, UTC_MARK, UTC_NAME
from zkv.errors import InvalidRequest

_INTEGER_BITS: Final = 31  # of the smallest type that DuckDB gives an int


class _InUtc(datetime):
    """A datetime that was given with a zone. It has none, like the columns."""


class Parameters:
    """The converted `values`. Raises InvalidRequest.

    `scales` has the places of the decimals, and of the texts that DuckDB would round to the type of a column.
    """

    def __init__(self, given: Values) -> None:
        self.scales: set[int] = set()
        self.has_microseconds = self.has_naive_time = False
        self.values: list[Any] | dict[str, Any]
        if isinstance(given, Mapping) and all(isinstance(name, str) for name in given):
            self.values = {name: self._value(one) for name, one in given.items()}
        elif isinstance(given, Sequence) and not isinstance(given, str | bytes | bytearray):
            self.values = [self._value(one) for one in given]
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
        return _form(self.values) if isinstance(self.values, dict) else tuple(map(_form, self.values))

    @property
    def choices(self) -> Hashable:
        """The values that can name a field or a number of places."""
        values = self.values.values() if isinstance(self.values, dict) else self.values
        return tuple(one if isinstance(one, int | str) else None for one in values)

    @property
    def with_times(self) -> set[str]:
        """The names or numbers of the values that have a datetime."""
        named = self.values.items() if isinstance(self.values, dict) else enumerate(self.values, 1)
        return {str(name).lower() for name, one in named if _with_times(one, lambda _: None) != one}

    def _value(self, value: Any) -> Any:
        self._digits = Digits()  # DuckDB gives the items of a list one type
        return self._converted(value)

    def _converted(self, value: Any) -> Any:
        if isinstance(value, Enum):
            return self._converted(value.value)
        if isinstance(value, Decimal | Decimal128):
            return self._decimal(value if isinstance(value, Decimal) else value.to_decimal())
        if isinstance(value, datetime):
            self.has_microseconds |= value.microsecond % 1_000 > 0
            if value.utcoffset() is None:
                self.has_naive_time = True
                return value
            return _InUtc.combine(utc := value.astimezone(UTC), utc.time())
        if isinstance(value, Mapping):
            return {self._converted(key): self._converted(one) for key, one in value.items()}
        if isinstance(value, list | tuple):
            return self._items(list(value))
        if isinstance(value, Set):
            items = self._items(list(value))
            with suppress(TypeError):  # a set is stored sorted; items that Python cannot compare stay as they are
                items.sort()
            return items
        if isinstance(value, str) and FRACTION.fullmatch(value):
            self.scales.add(precision_of(value).places)
        is_text = isinstance(value, ObjectId) or (is_stored_as_text(type(value)) and not isinstance(value, time))
        return str(value) if is_text else value

    def _items(self, items: list[Any]) -> list[Any]:
        """DuckDB gives all items one type, which is a float if one of them is."""
        if any(isinstance(one, Decimal) for one in items):
            items = [Decimal(repr(one)) if type(one) in (int, float) else one for one in items]
        return list(map(self._converted, items))

    def _decimal(self, value: Decimal) -> Decimal:
        if (text := self._digits.add(value)) is None:
            what = f"a decimal among the values is not finite, or they need more than {DECIMAL_DIGITS_MAX} digits"
            raise InvalidRequest(what, advice="round it with `quantize`")
        self.scales.add(len(text.partition(".")[2]))
        return Decimal(text)


def _form(value: Any) -> Any:
    """Return what decides about the type that DuckDB gives a converted value, and what the checks ask of it."""
    if isinstance(value, str):
        return precision_of(value), value == UTC_NAME
    if isinstance(value, list):
        return frozenset(map(_form, value))
    if isinstance(value, dict):
        return dict, *((key if isinstance(key, str) else _form(key), _form(one)) for key, one in value.items())
    if isinstance(value, Decimal):
        return Decimal, max(value.adjusted(), 0), value.as_tuple().exponent, is_power_of_ten(value)
    if isinstance(value, float):
        return float, is_huge(value), is_power_of_ten(value)
    if isinstance(value, int):
        return type(value), max(max(value, -1 - value).bit_length(), _INTEGER_BITS), is_power_of_ten(value)
    return type(value)


def with_cut_times(values: Any) -> Any:
    """Return converted values with each datetime cut to milliseconds."""
    return _with_times(values, lambda one: one.replace(microsecond=one.microsecond // 1_000 * 1_000))


def with_marked_times(values: Any) -> Any:
    """Return converted values with the mark of its kind in place of each datetime."""
    return _with_times(values, lambda one: UTC_MARK if isinstance(one, _InUtc) else NAIVE_MARK)


def _with_times(value: Any, change: Callable[[datetime], object]) -> Any:
    if isinstance(value, dict):
        return {_with_times(key, change): _with_times(one, change) for key, one in value.items()}
    if isinstance(value, list):
        return [_with_times(one, change) for one in value]
    return change(value) if isinstance(value, datetime) else value
