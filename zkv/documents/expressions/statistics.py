"""Sums, averages, extremes and quantiles of some values. With one operand that is an array, its elements count."""

import math
from collections.abc import Callable
from typing import Any, Final, NamedTuple

from zkv.documents.errors import DocumentError
from zkv.documents.expressions.evaluation import (
    Constant,
    Evaluate,
    Form,
    Function,
    Named,
    Scope,
    call,
    check_names,
    is_null,
)
from zkv.documents.meter import each, ordered
from zkv.documents.scalars.numbers import is_number, to_double
from zkv.documents.scalars.sums import Deviation, Sum
from zkv.documents.scalars.types import shown
from zkv.documents.values.collated import sort_key

_SHARES: Final = "The $percentile 'p' field must be an array of constant numbers from [0.0, 1.0]"


class Quantiles(NamedTuple):
    """The parsed argument of `$median` or `$percentile`.

    For each fraction in `shares`, the result is the smallest value that at least this fraction of the values do not
    exceed. With `is_single`, it is one number instead of an array.
    """

    shares: list[float]
    is_single: bool

    def of(self, values: list[Any]) -> Any:
        """Return the median or the percentiles of the numbers among the values, as doubles. NaN is left out.

        Without a number, each result is None.
        """
        numbers = [to_double(value) for value in each(values) if is_number(value)]
        numbers = ordered([number for number in each(numbers) if not math.isnan(number)])
        places = [max(0, math.ceil(share * len(numbers)) - 1) for share in each(self.shares)]
        found = [numbers[place] if numbers else None for place in places]
        return found[0] if self.is_single else found


def parse_quantiles(name: str, argument: Any, constant: Callable[[Any], Any]) -> Quantiles:
    """Check the argument of `$median` or `$percentile`. `constant` evaluates an expression. Raises DocumentError."""
    is_median = name == "$median"
    parameters = dict.fromkeys(("input", "method") if is_median else ("input", "p", "method"), 40414)
    check_names(name, argument, parameters, 7436201 if is_median else 7436200, 40415)
    if argument["method"] not in ("approximate", "discrete"):  # zkv computes both exactly
        raise DocumentError(f"{name} supports the method 'approximate', not {shown(argument['method'])}")
    shares = [0.5] if is_median else constant(argument["p"])
    if not isinstance(shares, list) or not shares:
        raise DocumentError(f"{_SHARES}, but found: {shown(shares)}", 7750301)
    for share in each(shares):
        if not is_number(share) or not 0 <= to_double(share) <= 1:
            raise DocumentError(f"{_SHARES}, but found: {shown(share)}", 7750303 if is_number(share) else 7750302)
    return Quantiles(list(map(to_double, each(shares))), is_median)


def _quantiles(name: str) -> Form:
    def compile_operator(argument: Any, scope: Scope) -> Evaluate:
        def constant(spec: Any) -> Any:
            compiled = scope.compile(spec)
            if not isinstance(compiled, Constant):
                raise DocumentError(f"{_SHARES}, but found: {shown(spec)}", 7750300)
            return compiled.value

        wanted = parse_quantiles(name, argument, constant)
        operand = scope.compile(argument["input"])
        return call(lambda value: wanted.of(value if isinstance(value, list) else [value]), [operand])

    return compile_operator


def _of_values(calculate: Callable[[list[Any]], Any]) -> Function:
    def evaluate(*values: Any) -> Any:
        is_array = len(values) == 1 and isinstance(values[0], list)
        return calculate(values[0] if is_array else list(values))

    return Function(evaluate, 0, None)


def _sum(values: list[Any]) -> Sum:
    result = Sum()
    for value in each(values):
        result.add(value)
    return result


def _deviation(values: list[Any], *, is_sample: bool) -> float | None:
    result = Deviation()
    for value in each(values):
        result.add(value)
    return result.result(is_sample=is_sample)


def _present(values: list[Any]) -> list[Any]:
    return [value for value in each(values) if not is_null(value)]


OPERATORS: Final[dict[str, Function | Named | Form]] = {
    "$sum": _of_values(lambda values: _sum(values).total()),
    "$avg": _of_values(lambda values: _sum(values).average()),
    "$min": _of_values(lambda values: min(each(_present(values)), key=sort_key, default=None)),
    "$max": _of_values(lambda values: max(each(_present(values)), key=sort_key, default=None)),
    "$stdDevPop": _of_values(lambda values: _deviation(values, is_sample=False)),
    "$stdDevSamp": _of_values(lambda values: _deviation(values, is_sample=True)),
    "$median": _quantiles("$median"),
    "$percentile": _quantiles("$percentile"),
}
