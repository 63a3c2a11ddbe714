"""Sums, averages and deviations of many numbers, without the rounding errors of adding doubles one by one."""

import math
from decimal import Decimal

from bson import Decimal128

from zkv.documents.scalars import numbers
from zkv.documents.scalars.numbers import DECIMAL_CONTEXT, INT_MAX, INT_MIN, Number, Width, is_number
from zkv.documents.values.decimals import as_decimal128
from zkv.documents.values.order import decimal_of

_INT, _LONG, _DOUBLE, _DECIMAL = Width  # a member is slow to look up


class Sum:
    """Adds up numbers as `$sum` does, and ignores other values.

    Integers, doubles and decimals are summed separately. The doubles use compensated summation.
    """

    __slots__ = ("_decimal", "_high", "_low", "_whole", "_width", "count")

    def __init__(self) -> None:
        self.count = 0
        self._whole = 0
        self._high = 0.0
        self._low = 0.0  # what rounding took from `_high`
        self._decimal = Decimal(0)
        self._width = Width.INT

    def add(self, value: object) -> None:
        """Add a number to the sum and to `count`. A value of any other type is ignored."""
        if type(value) is int and INT_MIN <= value <= INT_MAX:
            self._whole += value
            width = _INT
        elif isinstance(value, float):
            high, width = self._high, _DOUBLE
            self._high = total = high + value
            if math.isfinite(total):
                part = total - high
                self._low += (high - (total - part)) + (value - part)
        elif isinstance(value, Decimal128):
            self._decimal, width = DECIMAL_CONTEXT.add(self._decimal, decimal_of(value)), _DECIMAL
        elif isinstance(value, int) and type(value) is not bool:
            self._whole += value
            width = _LONG
        else:
            return
        self.count += 1
        if width > self._width:
            self._width = width

    def total(self) -> Number:
        """Return the sum in the widest type of the values, or a still wider type if an integer overflows.

        Without a number, it is 0.
        """
        if self._width <= Width.LONG:
            return numbers.whole(self._whole, self._width)
        double = self._high + self._low + self._whole if math.isfinite(self._high) else self._high
        if self._width == Width.DOUBLE:
            return double
        return as_decimal128(DECIMAL_CONTEXT.add(self._decimal, self._others()))

    def _others(self) -> Decimal:
        """Return the sum of the integers and doubles. As in MongoDB, it is two doubles, each rounded to 34 digits."""
        if not math.isfinite(self._high):
            return Decimal.from_float(self._high)
        if not self._high and not self._low:
            return Decimal(self._whole)
        whole = float(self._whole)
        high = self._high + whole
        low = math.fsum((self._high, -high, whole, self._whole - int(whole), self._low))
        return DECIMAL_CONTEXT.add(*map(DECIMAL_CONTEXT.create_decimal_from_float, (high, low)))

    def average(self) -> Number | None:
        """Return the mean, or None without a number."""
        return numbers.divide(self.total(), self.count) if self.count else None


class Deviation:
    """The standard deviation of the numbers among some values."""

    __slots__ = ("_count", "_mean", "_squares")

    def __init__(self) -> None:
        self._count = 0
        self._mean = 0.0
        self._squares = 0.0

    def add(self, value: object) -> None:
        """Include a number in the running mean and variance. A value of any other type is ignored."""
        if not is_number(value):
            return
        number = numbers.to_double(value)  # type: ignore[arg-type]  # a number
        self._count += 1
        distance = number - self._mean
        self._mean += distance / self._count
        self._squares += distance * (number - self._mean)

    def result(self, *, is_sample: bool) -> float | None:
        """Return the population standard deviation, or with `is_sample` the sample one. None means too few numbers."""
        count = self._count - is_sample
        if count <= 0:
            return None
        return math.sqrt(self._squares / count) if self._squares >= 0 else math.nan
