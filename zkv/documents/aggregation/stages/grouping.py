"""The stages that combine many documents into one, such as `$group`, `$bucket` and `$count`."""

import bisect
import itertools
from collections.abc import Callable, Iterable, Iterator, Mapping
from math import inf
from typing import Any, Final, NamedTuple

from zkv.documents import limits
from zkv.documents.aggregation.accumulation import Accumulator, Field
from zkv.documents.aggregation.accumulators import COUNT, TIMES, compile_accumulator
from zkv.documents.aggregation.stage import Chain, Context, Document, Memory, Scope, Stage, Step
from zkv.documents.aggregation.stages.selecting import SORT_MEMORY, Sorted
from zkv.documents.errors import Code, DocumentError
from zkv.documents.expressions import Evaluate
from zkv.documents.expressions.evaluation import Constant
from zkv.documents.meter import each, ordered
from zkv.documents.scalars.numbers import INT_MAX, is_number, to_integer
from zkv.documents.scalars.sizes import (
    OBJECT_BYTES,
)
from zkv.documents.scalars.types import shown, type_name
from zkv.documents.spilling.sorter import Sorter
from zkv.documents.values import MISSING
from zkv.documents.values.collated import sort_key
from zkv.documents.values.order import is_string

GROUP_MEMORY = "Exceeded memory limit for $group, but didn't allow external spilling; pass allowDiskUse:true to opt in"
ONE_GROUP_MEMORY = "one group needs more than 104857600 bytes, and cannot spill to disk"
_FEW: Final = 8  # fields; more need ticks
_COUNT: Final = {"count": {"$sum": 1}}


class _Group(NamedTuple):
    identifier: Any
    fields: list[Accumulator]


_Row = tuple[Any, list[Any]]  # of a document: the identifier of its group, and the value for each field


class Groups(Step):
    """Groups documents by the value of `identify`, and returns one document for each group. A missing value is null.

    Groups are accumulated in memory until they reach SPILL_BYTES. After that, the values for new groups go to an
    external sort, and `finish` accumulates them one group at a time. At twice that size, the values for all groups do.
    """

    def __init__(self, identify: Evaluate, fields: Mapping[str, Field], context: Context) -> None:
        self._identify = identify
        self._fields = fields
        self._variables = context.variables
        self._bytes_max = inf if context.disk is None else limits.SPILL_BYTES
        self._memory = Memory(GROUP_MEMORY if context.disk is None else ONE_GROUP_MEMORY)
        self._groups: dict[Any, _Group] = {}
        self._rows: Sorter[_Row] = Sorter(context.disk, GROUP_MEMORY)

    def feed(self, documents: Iterable[Document]) -> Iterable[Document]:
        """Add the documents to their groups, or to the external sort if memory is full. Only `finish` has output."""
        groups, variables, identify, held = self._groups, self._variables, self._identify, self._memory.held
        values = [field.value for field in self._fields.values()]
        values = [value.__call__ if type(value) is Constant else value for value in values]  # quicker to call
        numbered, is_few, bytes_max = list(enumerate(values)), len(values) < _FEW, 2 * self._bytes_max
        for document in documents:
            identifier = identify(document, variables)
            if identifier is MISSING:
                identifier = None
            key = sort_key(identifier)
            group = groups.get(key)
            if group is None and held.size <= self._bytes_max and not self._rows.count:
                group = groups[key] = self._new_group(identifier)
            if group is None or held.size > bytes_max:  # it stays so large, since no group changes
                self._rows.add(key, (identifier, [value(document, variables) for value in each(values)]))
                continue
            accumulators = group.fields
            for place, value in numbered if is_few else each(numbered):
                accumulators[place].add(value(document, variables))
        return ()

    def finish(self) -> Iterator[Document]:
        """Yield one result document for each group. Without a spill, they have the order of their first documents.

        Groups that only count have the order of their keys instead, so it is the same whatever has supplied them.
        """
        for key, rows in itertools.groupby(self._rows.items(), lambda row: sort_key(row[0])):
            self._memory.encoded, before = 0, self._memory.held.size  # the limit is that of one group
            yield self._completed(self._groups.pop(key, None), rows)
            self._memory.held.add(min(before - self._memory.held.size, 0))
        keys = ordered(self._groups) if all(one is COUNT for one in self._fields.values()) else self._groups
        yield from map(self._result, map(self._groups.__getitem__, keys))
        self._groups, self._memory = {}, Memory("")

    def _completed(self, group: _Group | None, rows: Iterable[_Row]) -> Document:
        for identifier, values in rows:
            group = group or self._new_group(identifier)
            for accumulator, value in zip(group.fields, each(values), strict=True):
                accumulator.add(value)
        assert group is not None
        return self._result(group)

    def _new_group(self, identifier: Any) -> _Group:
        self._memory.add(identifier, OBJECT_BYTES * (1 + len(self._fields)))
        return _Group(identifier, [field.start(self._memory) for field in each(self._fields.values())])

    def _result(self, group: _Group) -> Document:
        results = (accumulator.result() for accumulator in each(group.fields))
        return {"_id": group.identifier, **dict(zip(self._fields, results, strict=True))}


def _sorted_groups(
    identify: Evaluate, fields: Mapping[str, Field], order: Callable[[Document], Any], context: Context
) -> Step:
    return Chain([Groups(identify, fields, context), Sorted(order, context)])


def _compile_group(spec: Any, scope: Scope) -> Stage:
    if not isinstance(spec, Mapping):
        raise DocumentError("a group's fields must be specified in an object", 15947)
    if "_id" not in spec:
        raise DocumentError("a group specification must include an _id", 15955)
    identify = _compile_identifier(spec["_id"], scope)
    fields = {name: compile_accumulator(name, part, scope) for name, part in spec.items() if name != "_id"}
    return lambda context: Groups(identify, fields, context)


def _compile_identifier(spec: Any, scope: Scope) -> Evaluate:
    """Compile the `_id` of `$group`. In an object with a single field, a missing value of that field becomes null."""
    value = scope.compile(spec)
    if not isinstance(spec, Mapping) or len(spec) != 1 or _is_expression(spec):
        return value
    (name,) = spec
    return lambda document, variables: {name: None, **value(document, variables)}


def _compile_count(spec: Any, scope: Scope) -> Stage:
    name = count_field(spec)
    return lambda context: _Counter(name)


class _Counter(Step):
    def __init__(self, name: str) -> None:
        self._name = name
        self._count = 0

    def feed(self, documents: Iterable[Document]) -> Iterable[Document]:
        self._count += sum(document.get(TIMES, 1) for document in documents)
        return ()

    def finish(self) -> Iterable[Document]:
        return [{self._name: self._count}] if self._count else []


def count_field(spec: Any) -> str:
    """Check and return the name of the field that a `$count` creates. Raises DocumentError."""
    if not is_string(spec):
        raise DocumentError("the count field must be a non-empty string", 40156)
    problems = (
        (not spec, "must be a non-empty string", 40157),
        (spec.startswith("$"), "cannot be a $-prefixed path", 40158),
        ("\0" in spec, "cannot contain a null byte", 40159),
        ("." in spec, "cannot contain '.'", 40160),
        (spec == "_id", "cannot be '_id'", 9039800),
    )
    for is_wrong, words, code in problems:
        if is_wrong:
            raise DocumentError(f"the count field {words}", code)
    return spec


def _compile_sort_by_count(spec: Any, scope: Scope) -> Stage:
    if not (is_string(spec) or isinstance(spec, Mapping)):
        raise DocumentError("the sortByCount field must be specified as a string or as an object", 40149)
    if not _is_expression(spec):
        message = "the sortByCount field must be defined as a $-prefixed path or an expression inside an object"
        raise DocumentError(message, 40148 if is_string(spec) else 40147)
    identify, fields = scope.compile(spec), _output(_COUNT, scope)
    return lambda context: _sorted_groups(identify, fields, lambda group: -group["count"], context)


def _is_expression(spec: Any) -> bool:
    """Return whether `spec` is a string that begins with `$`, or an object whose first field name does."""
    return next(iter(spec), "").startswith("$") if (is_string(spec) or isinstance(spec, Mapping)) else False


def _output(spec: Any, scope: Scope) -> dict[str, Field]:
    if not isinstance(spec, Mapping):
        raise DocumentError(f"The 'output' field must be an object, but found type: {type_name(spec)}.", 40196)
    return {name: compile_accumulator(name, part, scope) for name, part in spec.items()}


def _check_options(stage: str, spec: Any, known: tuple[str, ...], codes: tuple[int, int]) -> Mapping[str, Any]:
    if not isinstance(spec, Mapping):
        raise DocumentError(
            f"Argument to {stage} stage must be an object, but found type: {type_name(spec)}.", codes[0]
        )
    unknown = next((name for name in spec if name not in known), None)
    if unknown is not None:
        raise DocumentError(f"Unrecognized option to {stage}: {unknown}.", codes[1])
    return spec


def _compile_bucket(spec: Any, scope: Scope) -> Stage:
    spec = _check_options("$bucket", spec, ("groupBy", "boundaries", "default", "output"), (40201, 40197))
    if "groupBy" not in spec or "boundaries" not in spec:
        raise DocumentError("$bucket requires 'groupBy' and 'boundaries' to be specified.", 40198)
    if not _is_expression(spec["groupBy"]):
        message = "The $bucket 'groupBy' field must be defined as a $-prefixed path or an expression"
        raise DocumentError(f"{message}, but found: {shown(spec['groupBy'])}.", 40202)
    boundaries = _boundaries(spec["boundaries"], scope)
    keys = list(map(sort_key, boundaries))
    default = _constant("default", spec["default"], scope) if "default" in spec else MISSING
    if default is not MISSING and keys[0] <= sort_key(default) < keys[-1]:
        message = "The $bucket 'default' field must be less than the lowest boundary or greater than or equal to"
        raise DocumentError(f"{message} the highest boundary.", 40199)
    value, fields = scope.compile(spec["groupBy"]), _output(spec.get("output", _COUNT), scope)

    def identify(document: Any, variables: Mapping[str, Any]) -> Any:
        found = value(document, variables)
        key = sort_key(None if found is MISSING else found)
        if keys[0] <= key < keys[-1]:
            return boundaries[bisect.bisect_right(keys, key) - 1]
        if default is MISSING:
            message = "$switch could not find a matching branch for an input, and no default was specified."
            raise DocumentError(message, 40066)
        return default

    return lambda context: _sorted_groups(identify, fields, lambda group: sort_key(group["_id"]), context)


def _constant(name: str, spec: Any, scope: Scope) -> Any:
    value = scope.compile(spec)
    if not isinstance(value, Constant):
        code = 40191 if name == "boundaries" else 40195
        raise DocumentError(f"The $bucket '{name}' field must be constant, but found value: {shown(spec)}.", code)
    return value.value


def _boundaries(spec: Any, scope: Scope) -> list[Any]:
    if not isinstance(spec, list):
        raise DocumentError(
            f"The $bucket 'boundaries' field must be an array, but found type: {type_name(spec)}.", 40200
        )
    if len(spec) < 2:
        message = f"The $bucket 'boundaries' field must have at least 2 values, but found {len(spec)} value(s)."
        raise DocumentError(message, 40192)
    values = [_constant("boundaries", item, scope) for item in spec]
    for place, (one, other) in enumerate(itertools.pairwise(each(values))):
        first, second = sort_key(one), sort_key(other)
        if first[0] != second[0]:
            message = "All values in the the 'boundaries' option to $bucket must have the same type."
            raise DocumentError(f"{message} Found conflicting types {type_name(one)} and {type_name(other)}.", 40193)
        if first >= second:
            message = f"The 'boundaries' option to $bucket must be sorted, but elements {place} and {place + 1} are not"
            raise DocumentError(f"{message} in ascending order ({shown(one)} is not less than {shown(other)}).", 40194)
    return values


def _compile_bucket_auto(spec: Any, scope: Scope) -> Stage:
    spec = _check_options("$bucketAuto", spec, ("groupBy", "buckets", "output", "granularity"), (40240, 40245))
    if "groupBy" not in spec or "buckets" not in spec:
        raise DocumentError("$bucketAuto requires 'groupBy' and 'buckets' to be specified", 40246)
    if "granularity" in spec:
        raise DocumentError("the option 'granularity' of $bucketAuto is not supported", Code.NotImplemented)
    if not _is_expression(spec["groupBy"]):
        message = "The $bucketAuto 'groupBy' field must be defined as a $-prefixed path or an expression object"
        raise DocumentError(f"{message}, but found: {shown(spec['groupBy'])}", 40239)
    count = _bucket_count(spec["buckets"])
    value, fields = scope.compile(spec["groupBy"]), _output(spec.get("output", _COUNT), scope)

    return lambda context: _EqualBuckets(count, value, fields, context)


class _Placed(NamedTuple):
    value: Any
    place: int
    document: Document


class _EqualBuckets(Step):
    """Divides the documents into buckets of about equal size."""

    def __init__(self, count: int, value: Evaluate, fields: Mapping[str, Field], context: Context) -> None:
        self._count = count
        self._value = value
        self._fields = fields
        self._context = context
        self._found: Sorter[_Placed] = Sorter(context.disk, SORT_MEMORY)

    def feed(self, documents: Iterable[Document]) -> Iterable[Document]:
        for document in documents:
            value = self._value(document, self._context.variables)
            placed = _Placed(None if value is MISSING else value, self._found.count, document)
            self._found.add(sort_key(placed.value), placed)
        return ()

    def finish(self) -> Iterator[Document]:
        """Yield the buckets. The `max` of each is the `min` of the next, or for the last its own greatest value."""
        size, left = max(1, int(self._found.count / self._count + 0.5)), self._count
        members: Sorter[Document] = Sorter(self._context.disk, SORT_MEMORY)
        least = last = None
        for value, place, document in self._found.items():
            if members.count >= size and left > 1 and sort_key(value) != sort_key(last):  # equal values stay together
                yield from self._bucket(least, value, members)
                members, left = Sorter(self._context.disk, SORT_MEMORY), left - 1
            least, last = least if members.count else value, value
            members.add(place, document)
        yield from self._bucket(least, last, members)

    def _bucket(self, least: Any, limit: Any, members: Sorter[Document]) -> Iterator[Document]:
        groups = Groups(Constant({"min": least, "max": limit}), self._fields, self._context)
        groups.feed(members.items())
        return groups.finish()


def _bucket_count(value: Any) -> int:
    if not is_number(value):
        message = f"The $bucketAuto 'buckets' field must be a numeric value, but found type: {type_name(value)}"
        raise DocumentError(message, 40241)
    count = to_integer(value)
    if count is None or count > INT_MAX:
        message = "The $bucketAuto 'buckets' field must be representable as a 32-bit integer"
        raise DocumentError(f"{message}, but found {shown(value)}", 40242)
    if count <= 0:
        raise DocumentError(f"The $bucketAuto 'buckets' field must be greater than 0, but found: {count}", 40243)
    return count


STAGES: Final[dict[str, Callable[[Any, Scope], Stage]]] = {
    "$group": _compile_group,
    "$count": _compile_count,
    "$sortByCount": _compile_sort_by_count,
    "$bucket": _compile_bucket,
    "$bucketAuto": _compile_bucket_auto,
}
