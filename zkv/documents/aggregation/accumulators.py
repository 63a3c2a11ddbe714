"""Accumulators: what `$group` computes from the values of a group."""

import operator
from collections.abc import Callable, Mapping
from typing import Any, Final

from zkv.documents.aggregation import ranking
from zkv.documents.aggregation.accumulation import Accumulator, Field
from zkv.documents.aggregation.stage import Memory, Scope
from zkv.documents.errors import Code, DocumentError
from zkv.documents.expressions.evaluation import is_null
from zkv.documents.expressions.objects import merge
from zkv.documents.meter import Hold, each
from zkv.documents.scalars.sizes import (
    OBJECT_BYTES,
    hold,
)
from zkv.documents.scalars.sums import Deviation, Sum
from zkv.documents.scalars.types import shown
from zkv.documents.values import MISSING, sort_key


class _Total(Sum):
    result = Sum.total


class _Average(Sum):
    result = Sum.average


class _Extreme:
    def __init__(self, is_better: Callable[[Any, Any], bool]) -> None:
        self._is_better = is_better
        self._value: Any = None
        self._key: Any = None

    def add(self, value: Any) -> None:
        if is_null(value):
            return
        key = sort_key(value)
        if self._key is None or self._is_better(key, self._key):
            self._value, self._key, self._hold = value, key, hold(key if isinstance(value, dict | list) else value)

    def result(self) -> Any:
        return self._value


class _First:
    def __init__(self) -> None:
        self._value: Any = MISSING
        self._is_empty = True

    def add(self, value: Any) -> None:
        if self._is_empty:
            self._value, self._is_empty, self._hold = value, False, hold(value)

    def result(self) -> Any:
        return None if self._value is MISSING else self._value


class _Last:
    def __init__(self) -> None:
        self._value: Any = None

    def add(self, value: Any) -> None:
        self._value, self._hold = value, hold(value)

    def result(self) -> Any:
        return None if self._value is MISSING else self._value


class _Push:
    def __init__(self, memory: Memory) -> None:
        self._memory = memory
        self._values: list[Any] = []

    def add(self, value: Any) -> None:
        if value is not MISSING:
            self._memory.add(value)
            self._values.append(value)

    def result(self) -> Any:
        return self._values


class _Distinct:
    def __init__(self, memory: Memory) -> None:
        self._memory = memory
        self._values: dict[Any, Any] = {}

    def add(self, value: Any) -> None:
        key = sort_key(value)
        if value is not MISSING and key not in self._values:
            self._memory.add(value, OBJECT_BYTES)
            self._values[key] = value

    def result(self) -> Any:
        return list(self._values.values())


class _Merged:
    def __init__(self) -> None:
        self._value: dict[str, Any] = {}
        self._holds: dict[str, Hold | None] = {}

    def add(self, value: Any) -> None:
        for name, item in each(merge(value).items()):
            self._value[name], self._holds[name] = item, hold((name, item))

    def result(self) -> Any:
        return dict(self._value)


class _Deviation(Deviation):
    def __init__(self, *, is_sample: bool) -> None:
        super().__init__()
        self._is_sample = is_sample

    def result(self) -> Any:  # type: ignore[override]  # without the argument
        return super().result(is_sample=self._is_sample)


def _plain(start: Callable[[Memory], Accumulator]) -> Callable[[str, Any, Scope], Field]:
    def compile_field(name: str, argument: Any, scope: Scope) -> Field:
        if isinstance(argument, list):
            raise DocumentError(f"The {name} accumulator is a unary operator", 40237)
        return Field(scope.compile(argument), start)

    return compile_field


def _compile_count(name: str, argument: Any, scope: Scope) -> Field:
    if argument != {}:
        raise DocumentError("$count takes no arguments, i.e. $count:{}", Code.TypeMismatch)
    return Field(lambda document, variables: 1, lambda memory: _Total())


def compile_accumulator(name: str, spec: Any, scope: Scope) -> Field:
    """Return the field `name` of a group."""
    if "." in name:
        raise DocumentError(f"The field name '{name}' cannot contain '.'", 40235)
    if name.startswith("$"):
        raise DocumentError(f"The field name '{name}' cannot be an operator name", 40236)
    if not isinstance(spec, Mapping) or not spec:
        raise DocumentError(f"The field '{name}' must be an accumulator object", 40234)
    if len(spec) > 1:
        raise DocumentError(f"The field '{name}' must specify one accumulator: {name}: {shown(spec)}", 40238)
    ((kind, argument),) = spec.items()
    if kind not in ACCUMULATORS:
        raise DocumentError(f"unknown group operator '{kind}'", 15952)
    return ACCUMULATORS[kind](kind, argument, scope)


ACCUMULATORS: Final[dict[str, Callable[[str, Any, Scope], Field]]] = {
    "$sum": _plain(lambda memory: _Total()),
    "$avg": _plain(lambda memory: _Average()),
    "$min": _plain(lambda memory: _Extreme(operator.lt)),
    "$max": _plain(lambda memory: _Extreme(operator.gt)),
    "$first": _plain(lambda memory: _First()),
    "$last": _plain(lambda memory: _Last()),
    "$push": _plain(_Push),
    "$addToSet": _plain(_Distinct),
    "$mergeObjects": _plain(lambda memory: _Merged()),
    "$stdDevPop": _plain(lambda memory: _Deviation(is_sample=False)),
    "$stdDevSamp": _plain(lambda memory: _Deviation(is_sample=True)),
    "$count": _compile_count,
    **ranking.ACCUMULATORS,
}
