"""`$setWindowFields`: fields that are computed from the neighbours of a document."""

from collections.abc import Callable, Iterable, Iterator, Mapping
from decimal import Decimal
from itertools import groupby
from typing import Any, Final, NamedTuple

from bson import Decimal128

from zkv.documents.aggregation.accumulation import Field
from zkv.documents.aggregation.accumulators import ACCUMULATORS
from zkv.documents.aggregation.stage import Context, Document, Memory, Scope, Stage, Step
from zkv.documents.aggregation.stages.selecting import SORT_MEMORY, check_sort
from zkv.documents.aggregation.stages.shaping import check_fields, with_value
from zkv.documents.aggregation.windows import Bounds, Partition, Window, compile_bounds
from zkv.documents.errors import Code, DocumentError
from zkv.documents.expressions import Evaluate, Variables
from zkv.documents.expressions.compiler import check_path
from zkv.documents.expressions.evaluation import is_null
from zkv.documents.meter import Hold, each, ordered
from zkv.documents.query import compile_sort
from zkv.documents.query.variables import NO_VARIABLES
from zkv.documents.scalars.numbers import DECIMAL_CONTEXT, from_decimal, is_number, to_decimal, to_integer
from zkv.documents.scalars.sizes import (
    OBJECT_BYTES,
    VALUE_BYTES,
)
from zkv.documents.scalars.types import shown, type_name
from zkv.documents.spilling.sorter import Sorter
from zkv.documents.values import MISSING
from zkv.documents.values.collated import sort_key

WINDOW_MEMORY = "Exceeded memory limit in DocumentSourceSetWindowFields"
_REVERSIBLE = ("$sum", "$avg", "$count", "$min", "$max")  # the order of the values does not matter
_UNSUPPORTED = ("$covariancePop", "$covarianceSamp", "$derivative", "$integral", "$linearFill")

Results = Callable[[Partition, Context], list[Any]]  # one for each document of the partition


def _accumulated(field: Field, bounds: Bounds, *, is_reversible: bool) -> Results:
    def evaluate(partition: Partition, context: Context) -> list[Any]:
        values = partition.values(field.value, context)
        if not is_reversible or bounds.sort_path is not None or bounds.upper is not None or bounds.lower is None:
            return accumulate(values, bounds.window(partition), partition)
        mirrored = Bounds(None, -bounds.lower).window(partition)  # in reverse, each window extends the one before
        return accumulate(values[::-1], mirrored, partition)[::-1]

    def accumulate(values: list[Any], window: Window, partition: Partition) -> list[Any]:
        results: list[Any] = []
        accumulator, start, end = field.start(Memory(WINDOW_MEMORY)), 0, 0
        for place in range(len(values)):
            first, last = window(place)
            if first != start or last < end:
                accumulator, start, end = field.start(Memory(WINDOW_MEMORY)), first, first
            for value in each(values[end:last]):
                accumulator.add(value)
            end = max(end, last)
            result = accumulator.result()
            if isinstance(result, list | dict):
                partition.hold.add(VALUE_BYTES * len(result))
            results.append(list(result) if isinstance(result, list) else result)
        return results

    return evaluate


def _rank(partition: Partition, context: Context) -> list[Any]:
    ranks: list[int] = []
    for place, key in enumerate(each(partition.keys)):
        is_same = place > 0 and key == partition.keys[place - 1]
        ranks.append(ranks[-1] if is_same else place + 1)
    return ranks


def _dense_rank(partition: Partition, context: Context) -> list[Any]:
    ranks: list[int] = []
    for place, key in enumerate(each(partition.keys)):
        is_new = place == 0 or key != partition.keys[place - 1]
        ranks.append((ranks[-1] if ranks else 0) + is_new)
    return ranks


def _number(partition: Partition, context: Context) -> list[Any]:
    return list(range(1, len(partition.documents) + 1))


_RANKS: Final[dict[str, Results]] = {"$rank": _rank, "$denseRank": _dense_rank, "$documentNumber": _number}


def _compile_shift(argument: Any, scope: Scope) -> Results:
    if not isinstance(argument, Mapping) or to_integer(argument.get("by")) is None:
        raise DocumentError("$shift requires 'by' as an integer value.", Code.FailedToParse)
    check_fields("$shift", argument, {"output", "by", "default"}, {"output"})
    value, distance = scope.compile(argument["output"]), to_integer(argument["by"]) or 0
    default = scope.compile(argument.get("default"))(None, NO_VARIABLES)

    def evaluate(partition: Partition, context: Context) -> list[Any]:
        values = partition.values(value, context)
        places = range(distance, len(values) + distance)
        shifted = [values[place] if 0 <= place < len(values) else MISSING for place in each(places)]
        return [default if one is MISSING else one for one in shifted]

    return evaluate


def _compile_last_value(argument: Any, scope: Scope) -> Results:
    value = scope.compile(argument)

    def evaluate(partition: Partition, context: Context) -> list[Any]:
        results, last = [], None
        for one in each(partition.values(value, context)):
            last = last if is_null(one) else one
            results.append(last)
        return results

    return evaluate


def _compile_moving_average(argument: Any, scope: Scope) -> Results:
    if not isinstance(argument, Mapping) or "input" not in argument or ("N" in argument) == ("alpha" in argument):
        message = "$expMovingAvg sub object must have exactly two fields: An 'input' field, and either an 'N' field"
        raise DocumentError(f"{message} or an 'alpha' field", Code.FailedToParse)
    count, alpha = to_integer(argument.get("N")), argument.get("alpha", 0)
    weight = to_decimal(alpha if is_number(alpha) else 0)
    if count is not None and count > 0:
        weight = DECIMAL_CONTEXT.divide(2, count + 1)
    if weight.is_nan() or not 0 < weight <= 1:
        message = "'N' must be greater than 0, and 'alpha' must be greater than 0 and at most 1"
        raise DocumentError(f"{message}, found {shown(argument)}", Code.FailedToParse)
    value = scope.compile(argument["input"])
    return lambda partition, context: list(_moving_averages(partition.values(value, context), weight))


def _moving_averages(values: list[Any], weight: Decimal) -> Iterator[Any]:
    """Yield the exponential moving average after each value. `weight` is the weight of the newest number.

    A value that is not a number repeats the last result, which is None at first. The results are doubles until a value
    is a Decimal128, and Decimal128 from then on.
    """
    add, multiply, rest = DECIMAL_CONTEXT.add, DECIMAL_CONTEXT.multiply, DECIMAL_CONTEXT.subtract(1, weight)
    average, result, has_decimal = None, None, False
    for value in each(values):
        if is_number(value):
            number = to_decimal(value)
            average = number if average is None else add(multiply(number, weight), multiply(average, rest))
            has_decimal = has_decimal or isinstance(value, Decimal128)
            result = from_decimal(average) if has_decimal else float(average)
        yield result


def _compile_output(name: str, spec: Any, sort: Mapping[str, Any], scope: Scope) -> Results:
    if not isinstance(spec, Mapping) or not spec:
        raise DocumentError(f"The field '{name}' must be an object", Code.FailedToParse)
    if list(spec) == ["window"]:
        raise DocumentError("Expected a $-prefixed window function", Code.FailedToParse)
    kind, *others = (part for part in spec if part != "window")
    argument = spec[kind]
    if others:
        raise DocumentError(f"Window function found an unknown argument: {others[0]}", Code.FailedToParse)
    if kind in _UNSUPPORTED:
        raise DocumentError(f"the window function {kind} is not supported", Code.NotImplemented)
    if kind in ACCUMULATORS:
        bounds = compile_bounds(spec.get("window", {}), sort)
        return _accumulated(ACCUMULATORS[kind](kind, argument, scope), bounds, is_reversible=kind in _REVERSIBLE)
    if kind not in (*_RANKS, *_ORDERED):
        raise DocumentError(f"Unrecognized window function, {kind}", Code.FailedToParse)
    if "window" in spec:
        raise DocumentError("Rank style window functions take no other arguments", 5371601)
    if not sort or (kind in _RANKS and len(sort) != 1 and kind != "$documentNumber"):
        message = f"{kind} must be specified with a top level sortBy expression with exactly one element"
        raise DocumentError(message, 5371602)
    if kind in _ORDERED:
        return _ORDERED[kind](argument, scope)
    if argument != {}:
        raise DocumentError(f"{kind} must be specified with '{{}}' as the value", 5371603)
    return _RANKS[kind]


_ORDERED: Final[dict[str, Callable[[Any, Scope], Results]]] = {
    "$shift": _compile_shift,
    "$locf": _compile_last_value,
    "$expMovingAvg": _compile_moving_average,
}


def _compile_window_fields(spec: Any, scope: Scope) -> Stage:
    if not isinstance(spec, Mapping):
        message = f"the $setWindowFields stage specification must be an object, found {type_name(spec)}"
        raise DocumentError(message, Code.FailedToParse)
    check_fields("$setWindowFields", spec, {"partitionBy", "sortBy", "output"}, {"output"})
    if not isinstance(spec["output"], Mapping):
        message = f"BSON field '$setWindowFields.output' is the wrong type '{type_name(spec['output'])}'"
        raise DocumentError(f"{message}, expected type 'object'", Code.TypeMismatch)
    sort = check_sort(spec["sortBy"]) if "sortBy" in spec else {}
    order = compile_sort(sort) if sort else None
    partition = scope.compile(spec.get("partitionBy"))
    fields = [
        _Output(check_path(name), _compile_output(name, part, sort, scope)) for name, part in spec["output"].items()
    ]
    return lambda context: _Windows(partition, order, fields, context)


class _Output(NamedTuple):
    path: list[str]
    results: Results


class _Windows(Step):
    """Runs `$setWindowFields`: collects all documents, and yields each partition in order with the new fields."""

    def __init__(
        self,
        partition: Evaluate,
        order: Callable[[Mapping[str, Any]], Any] | None,
        fields: list[_Output],
        context: Context,
    ) -> None:
        self._partition = partition
        self._order = order
        self._fields = fields
        self._context = context
        self._documents: Sorter[tuple[Any, Document]] = Sorter(context.disk, SORT_MEMORY)

    def feed(self, documents: Iterable[Document]) -> Iterable[Document]:
        variables: Variables = self._context.variables
        for document in documents:
            value = self._partition(document, variables)
            if isinstance(value, list):
                raise DocumentError("An expression used to partition cannot evaluate to an array", Code.TypeMismatch)
            value = None if value is MISSING else value
            self._documents.add(sort_key(value), (value, document))
        return ()

    def finish(self) -> Iterator[Document]:
        for _, members in groupby(self._documents.items(), lambda member: sort_key(member[0])):
            memory, documents = Memory(WINDOW_MEMORY), []
            for _, document in members:
                memory.add(document, 2 * OBJECT_BYTES + VALUE_BYTES * len(self._fields))
                documents.append(document)
            if self._order is not None:
                documents = ordered(documents, self._order)
            keys = list(map(self._order, each(documents))) if self._order is not None else []
            partition = Partition(documents, keys, Hold())
            columns = [field.results(partition, self._context) for field in each(self._fields)]
            for place, document in enumerate(documents):
                for field, column in zip(each(self._fields), columns, strict=True):
                    document = with_value(document, field.path, column[place])
                yield document


STAGES: Final[dict[str, Callable[[Any, Scope], Stage]]] = {"$setWindowFields": _compile_window_fields}
