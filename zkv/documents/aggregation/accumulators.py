"""Accumulators: what `$group` computes from the values of a group."""

import operator
from collections.abc import Callable, Mapping
from typing import Any, Final

from zkv.documents.aggregation import ranking
from zkv.documents.aggregation.accumulation import Accumulator, Field
from zkv.documents.aggregation.stage import Kept, Memory, Scope
from zkv.documents.errors import Code, DocumentError, no_javascript
from zkv.documents.expressions.evaluation import is_null
from zkv.documents.expressions.objects import merge
from zkv.documents.meter import each
from zkv.documents.scalars.sizes import (
    OBJECT_BYTES,
)
from zkv.documents.scalars.sums import Deviation, Sum
from zkv.documents.scalars.types import shown
from zkv.documents.values import MISSING
from zkv.documents.values.collated import sort_key

# A document with this field stands for that many equal ones: see `tallies`. No field of BSON can have this name.
TIMES: Final = "\0times"


class _Total(Sum):
    result = Sum.total


class _Average(Sum):
    result = Sum.average


class _Extreme:
    def __init__(self, memory: Memory, is_better: Callable[[Any, Any], bool]) -> None:
        self._memory = memory
        self._is_better = is_better
        self._value: Any = None
        self._key: Any = None

    def add(self, value: Any) -> None:
        if is_null(value):
            return
        key = sort_key(value)
        if self._key is None or self._is_better(key, self._key):
            self._value, self._key = value, key
            self._kept = self._memory.keep(key if isinstance(value, dict | list) else value, is_spare=True)

    def result(self) -> Any:
        return self._value


class _First:
    def __init__(self, memory: Memory) -> None:
        self._memory = memory
        self._value: Any = MISSING
        self._is_empty = True

    def add(self, value: Any) -> None:
        if self._is_empty:
            self._value, self._is_empty, self._kept = value, False, self._memory.keep(value)

    def result(self) -> Any:
        return None if self._value is MISSING else self._value


class _Last:
    def __init__(self, memory: Memory) -> None:
        self._memory = memory
        self._value: Any = None

    def add(self, value: Any) -> None:
        self._value, self._kept = value, self._memory.keep(value)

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
    def __init__(self, memory: Memory) -> None:
        self._memory = memory
        self._value: dict[str, Any] = {}
        self._kept: dict[str, Kept | None] = {}

    def add(self, value: Any) -> None:
        for name, item in each(merge(value).items()):
            self._value[name], self._kept[name] = item, self._memory.keep((name, item))

    def result(self) -> Any:
        return dict(self._value)


class _Deviation(Deviation):
    def __init__(self, *, is_sample: bool) -> None:
        super().__init__()
        self._is_sample = is_sample

    def result(self) -> Any:  # type: ignore[override]  # without the argument
        return super().result(is_sample=self._is_sample)


COUNT: Final = Field(lambda document, variables: document.get(TIMES, 1), lambda memory: _Total())


def _plain(start: Callable[[Memory], Accumulator]) -> Callable[[str, Any, Scope], Field]:
    def compile_field(name: str, argument: Any, scope: Scope) -> Field:
        if isinstance(argument, list):
            raise DocumentError(f"The {name} accumulator is a unary operator", 40237)
        return Field(scope.compile(argument), start)

    return compile_field


def _compile_count(name: str, argument: Any, scope: Scope) -> Field:
    if argument != {}:
        raise DocumentError("$count takes no arguments, i.e. $count:{}", Code.TypeMismatch)
    return COUNT


def _compile_sum(name: str, argument: Any, scope: Scope) -> Field:
    return COUNT if is_count({name: argument}) else _plain(COUNT.start)(name, argument, scope)


def is_count(spec: Mapping[str, Any]) -> bool:
    """Whether a valid accumulator is the number of documents, as an integer. Only such a one honours TIMES."""
    return "$count" in spec or (type(spec.get("$sum")) is int and spec["$sum"] == 1)


def compile_accumulator(name: str, spec: Any, scope: Scope) -> Field:
    """Compile the output field `name` of a group, such as `{$sum: "$price"}`. Raises DocumentError."""
    if "." in name:
        raise DocumentError(f"The field name '{name}' cannot contain '.'", 40235)
    if name.startswith("$"):
        raise DocumentError(f"The field name '{name}' cannot be an operator name", 40236)
    if not isinstance(spec, Mapping) or not spec:
        raise DocumentError(f"The field '{name}' must be an accumulator object", 40234)
    if len(spec) > 1:
        raise DocumentError(f"The field '{name}' must specify one accumulator: {name}: {shown(spec)}", 40238)
    ((kind, argument),) = spec.items()
    if kind == "$accumulator":
        raise no_javascript()
    if kind not in ACCUMULATORS:
        raise DocumentError(f"unknown group operator '{kind}'", 15952)
    return ACCUMULATORS[kind](kind, argument, scope)


OF_ONE_EXPRESSION: Final[dict[str, Callable[[str, Any, Scope], Field]]] = {  # they read only their operand
    "$sum": _compile_sum,
    "$avg": _plain(lambda memory: _Average()),
    "$min": _plain(lambda memory: _Extreme(memory, operator.lt)),
    "$max": _plain(lambda memory: _Extreme(memory, operator.gt)),
    "$first": _plain(_First),
    "$last": _plain(_Last),
    "$push": _plain(_Push),
    "$addToSet": _plain(_Distinct),
    "$mergeObjects": _plain(_Merged),
    "$stdDevPop": _plain(lambda memory: _Deviation(is_sample=False)),
    "$stdDevSamp": _plain(lambda memory: _Deviation(is_sample=True)),
    "$count": _compile_count,
}
ACCUMULATORS: Final = {**OF_ONE_EXPRESSION, **ranking.ACCUMULATORS}
