"""Sums, averages and extremes of some values. With one operand that is an array, its elements count."""

from collections.abc import Callable
from typing import Any, Final

from zkv.documents.expressions.evaluation import Form, Function, Named, is_null
from zkv.documents.meter import each
from zkv.documents.scalars.sums import Deviation, Sum
from zkv.documents.values.collated import sort_key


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
}
