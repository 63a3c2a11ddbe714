"""The accumulators that choose values by their order, such as `$firstN`, `$top` and `$median`."""

from collections.abc import Callable, Mapping
from typing import Any, Final, NamedTuple

from zkv.documents.aggregation.accumulation import Field
from zkv.documents.aggregation.stage import Kept, Memory, Scope
from zkv.documents.errors import DocumentError
from zkv.documents.expressions import Evaluate, Variables
from zkv.documents.expressions.arrays import greatest, least
from zkv.documents.expressions.statistics import Quantiles, parse_quantiles
from zkv.documents.meter import ordered
from zkv.documents.query import compile_sort
from zkv.documents.query.variables import NO_VARIABLES
from zkv.documents.scalars.numbers import is_number, to_integer
from zkv.documents.scalars.types import shown
from zkv.documents.values import MISSING

_SPARE = 64  # values above the limit, so that few sorts are needed


class _Chosen:
    """An accumulator that keeps `limit` values. It collects some more, and then lets `choose` select among them."""

    def __init__(self, memory: Memory, limit: int, choose: Callable[[list[Any]], list[Any]]) -> None:
        self._memory = memory
        self._limit = limit
        self._choose = choose
        self._values: list[Any] = []
        self._counted = 0
        self._holds: list[Kept | None] = []  # for the values that have replaced others

    def add(self, value: Any) -> None:
        """Add a candidate value. Above `2 * limit + _SPARE` candidates, drop those that `choose` rejects."""
        value = None if value is MISSING else value
        self._values.append(value)
        if len(self._values) > 2 * self._limit + _SPARE:
            self._values = self._choose(self._values)
            self._holds = [self._memory.keep(self._values, is_spare=True)]
        elif self._counted == self._limit:
            self._holds.append(self._memory.keep(value, is_spare=True))
        else:
            self._counted += 1
            self._memory.add(value.output if type(value) is _Ranked else value)

    def result(self) -> Any:
        """Return the at most `limit` values that `choose` selects from the candidates."""
        return self._choose(self._values)


class _Ranked(NamedTuple):
    key: Any
    output: Any


def _arguments(name: str, argument: Any, codes: Mapping[str, int]) -> Mapping[str, Any]:
    if not isinstance(argument, Mapping):
        raise DocumentError(f"specification must be an object; found {name}: {shown(argument)}", 5787801)
    unknown = next((key for key in argument if key not in codes), None)
    if unknown is not None:
        raise DocumentError(f"Unknown argument for '{name}' operator: {unknown}", 5787901)
    missing = next((key for key in codes if key not in argument), None)
    if missing is not None:
        raise DocumentError(f"Missing value for '{missing}'", codes[missing])
    return argument


def _count(spec: Any, scope: Scope) -> int:
    count = to_integer(scope.compile(spec)(None, NO_VARIABLES))
    if count is None or count <= 0:
        raise DocumentError("parameter 'n' must be coercible to a positive 64-bit integer", 7548606)
    return count


def _of_input(choose: Callable[[list[Any], int], list[Any]]) -> Callable[[str, Any, Scope], Field]:
    def compile_field(name: str, argument: Any, scope: Scope) -> Field:
        parts = _arguments(name, argument, {"input": 5787907, "n": 5787906})
        count = _count(parts["n"], scope)
        return Field(
            scope.compile(parts["input"]),
            lambda memory: _Chosen(memory, count, lambda values: choose(values, count)),
        )

    return compile_field


def _of_order(*, is_top: bool, is_single: bool) -> Callable[[str, Any, Scope], Field]:
    def compile_field(name: str, argument: Any, scope: Scope) -> Field:
        codes = {"sortBy": 5788005, "output": 5788004} | ({} if is_single else {"n": 5788003})
        parts = _arguments(name, argument, codes)
        if not isinstance(parts["sortBy"], Mapping):
            raise DocumentError(f"expected 'sortBy' to already be an object in the arguments to {name}", 10065)
        count = 1 if is_single else _count(parts["n"], scope)
        key, output = compile_sort(parts["sortBy"]), scope.compile(parts["output"])

        def choose(values: list[_Ranked]) -> list[_Ranked]:
            found = ordered(values, lambda value: value.key)
            return found[:count] if is_top else found[-count:]

        class Outputs(_Chosen):
            def result(self) -> Any:
                found = [value.output for value in super().result()]
                return next(iter(found), None) if is_single else found

        return Field(_ranked(key, output), lambda memory: Outputs(memory, count, choose))

    return compile_field


def _ranked(key: Callable[[Any], Any], output: Evaluate) -> Evaluate:
    def evaluate(document: Any, variables: Variables) -> _Ranked:
        value = output(document, variables)
        return _Ranked(key(document), None if value is MISSING else value)

    return evaluate


class _Quantiles:
    def __init__(self, memory: Memory, wanted: Quantiles) -> None:
        self._memory = memory
        self._wanted = wanted
        self._values: list[Any] = []

    def add(self, value: Any) -> None:
        if is_number(value):
            self._memory.add(value)
            self._values.append(value)

    def result(self) -> Any:
        return self._wanted.of(self._values)


def _compile_quantiles(name: str, argument: Any, scope: Scope) -> Field:
    wanted = parse_quantiles(name, argument, lambda spec: scope.compile(spec)(None, NO_VARIABLES))
    return Field(scope.compile(argument["input"]), lambda memory: _Quantiles(memory, wanted))


ACCUMULATORS: Final[dict[str, Callable[[str, Any, Scope], Field]]] = {
    "$firstN": _of_input(lambda values, count: values[:count]),
    "$lastN": _of_input(lambda values, count: values[-count:]),
    "$minN": _of_input(least),
    "$maxN": _of_input(greatest),
    "$top": _of_order(is_top=True, is_single=True),
    "$topN": _of_order(is_top=True, is_single=False),
    "$bottom": _of_order(is_top=False, is_single=True),
    "$bottomN": _of_order(is_top=False, is_single=False),
    "$median": _compile_quantiles,
    "$percentile": _compile_quantiles,
}
