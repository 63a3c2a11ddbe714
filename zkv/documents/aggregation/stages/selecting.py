"""The stages that select documents and put them in order: `$match`, `$sort`, `$skip`, `$limit` and `$sample`."""

import itertools
import sys
from collections.abc import Callable, Iterable, Mapping
from typing import Any, Final

from zkv.documents.aggregation.stage import Context, Document, Each, Scope, Stage, Step
from zkv.documents.errors import Code, DocumentError
from zkv.documents.expressions import RANDOM, Variables, is_true
from zkv.documents.meter import each
from zkv.documents.query import compile_filter, compile_sort
from zkv.documents.query.used_paths import has_expression
from zkv.documents.scalars.numbers import is_number, to_integer
from zkv.documents.scalars.types import shown
from zkv.documents.spilling.sorter import Sorter

Matches = Callable[[Document, Variables], bool]

_LOGICAL: Final[dict[str, Callable[[Iterable[bool]], bool]]] = {
    "$and": all,
    "$or": any,
    "$nor": lambda results: not any(results),
}
SORT_MEMORY = "Sort exceeded memory limit of 104857600 bytes, but did not opt in to external sorting."


def compile_match(spec: Any, scope: Scope) -> Matches:
    """Compile a filter into a test of a document and variables. Its `$expr` may use the variables of `scope`."""
    if not isinstance(spec, Mapping):
        raise DocumentError("the match filter must be an expression in an object", 15959)
    if len(spec) == 1 and has_expression(spec):
        [(operator, operand)] = spec.items()
        return _compile_part(operator, operand, scope)
    plain = {name: value for name, value in spec.items() if not has_expression({name: value})}
    matches = compile_filter(plain).matches
    if len(plain) == len(spec):
        return lambda document, variables: matches(document)
    rest = [_compile_part(name, value, scope) for name, value in spec.items() if name not in plain]
    return lambda document, variables: matches(document) and all(part(document, variables) for part in each(rest))


def _compile_part(name: str, value: Any, scope: Scope) -> Matches:
    if name == "$expr":
        expression = scope.compile(value)
        return lambda document, variables: is_true(expression(document, variables))
    combine, parts = _LOGICAL[name], [compile_match(item, scope) for item in value]
    return lambda document, variables: combine(part(document, variables) for part in each(parts))


def _compile_match_stage(spec: Any, scope: Scope) -> Stage:
    matches = compile_match(spec, scope)

    def start(context: Context) -> Step:
        variables = context.variables
        return Each(lambda documents: (document for document in documents if matches(document, variables)))

    return start


def check_sort(spec: Any) -> Mapping[str, Any]:
    """Return the specification of a `$sort` unchanged. Raises DocumentError if it is empty, no object, or nested."""
    if not isinstance(spec, Mapping):
        raise DocumentError("the $sort key specification must be an object", 15973)
    if not spec:
        raise DocumentError("$sort stage must have at least one sort key", 15976)
    for path, direction in spec.items():
        if isinstance(direction, Mapping):
            raise DocumentError(f"the sort key {path}: {shown(direction)} is not supported", Code.NotImplemented)
    return spec


class Sorted(Step):
    """Sorts documents by `key`. If `most` is set, it keeps only that many of the first."""

    def __init__(self, key: Callable[[Document], Any], context: Context, most: int | None = None) -> None:
        self._key = key
        self._sorter: Sorter[Document] = Sorter(context.disk, SORT_MEMORY, most)

    def feed(self, documents: Iterable[Document]) -> Iterable[Document]:
        """Add the documents to the sorter. There is no output before `finish`."""
        for document in documents:
            self._sorter.add(self._key(document), document)
        return ()

    def finish(self) -> Iterable[Document]:
        """Return the documents that were fed, in sorted order, and at most `most` of them."""
        return self._sorter.items()


def _compile_sort_stage(spec: Any, scope: Scope) -> Stage:
    return first_sorted(spec, None)


def first_sorted(spec: Any, limit: int | None) -> Stage:
    """Compile a `$sort` stage that outputs only its first `limit` documents, or all if `limit` is None."""
    key = compile_sort(check_sort(spec))
    return lambda context: Sorted(key, context, limit)


def parse_limit(spec: Any) -> int:
    """Return the argument of `$limit` as an int. Raises DocumentError unless it is a positive integer."""
    limit = _parse_count("$limit", spec, 5107201)
    if limit == 0:
        raise DocumentError("the limit must be positive", 15958)
    return limit


def parse_skip(spec: Any) -> int:
    """Return the argument of `$skip` as an int. Raises DocumentError unless it is an integer from 0 on."""
    return _parse_count("$skip", spec, 5107200)


def _parse_count(name: str, value: Any, code: int) -> int:
    count = to_integer(value)
    if count is None:
        kind = "an integer" if is_number(value) else "a number in"
        raise DocumentError(f"invalid argument to {name} stage: Expected {kind}: {name}: {shown(value)}", code)
    if count < 0:
        message = f"invalid argument to {name} stage: Expected a non-negative number in: {name}: {count}"
        raise DocumentError(message, code)
    return count


class _Limit(Step):
    def __init__(self, limit: int) -> None:
        self._rest = limit

    @property
    def is_full(self) -> bool:  # type: ignore[override]  # computed here
        return self._rest == 0

    def feed(self, documents: Iterable[Document]) -> Iterable[Document]:
        for document in itertools.islice(documents, min(self._rest, sys.maxsize)):
            self._rest -= 1
            yield document


class _Skip(Step):
    def __init__(self, skip: int) -> None:
        self._rest = skip

    def feed(self, documents: Iterable[Document]) -> Iterable[Document]:
        for document in documents:
            if self._rest:
                self._rest -= 1
            else:
                yield document


def _compile_limit(spec: Any, scope: Scope) -> Stage:
    limit = parse_limit(spec)
    return lambda context: _Limit(limit)


def _compile_skip(spec: Any, scope: Scope) -> Stage:
    skip = parse_skip(spec)
    return lambda context: _Skip(skip)


def parse_sample(spec: Any) -> int:
    """Check the specification of `$sample`, and return its positive `size`. Raises DocumentError."""
    if not isinstance(spec, Mapping):
        raise DocumentError("the $sample stage specification must be an object", 28745)
    unknown = next((name for name in spec if name != "size"), None)
    if unknown is not None:
        raise DocumentError(f"unrecognized option to $sample: {unknown}", 28748)
    if "size" not in spec:
        raise DocumentError("$sample stage must specify a size", 28749)
    if not is_number(spec["size"]):
        raise DocumentError("size argument to $sample must be a number", 28746)
    size = to_integer(spec["size"])
    if size is None or size <= 0:
        raise DocumentError("size argument to $sample must be a positive integer", 28747)
    return size


def _compile_sample(spec: Any, scope: Scope) -> Stage:
    size = parse_sample(spec)
    return lambda context: Sorted(lambda document: context.variables[RANDOM](), context, size)


STAGES: Final[dict[str, Callable[[Any, Scope], Stage]]] = {
    "$match": _compile_match_stage,
    "$sort": _compile_sort_stage,
    "$limit": _compile_limit,
    "$skip": _compile_skip,
    "$sample": _compile_sample,
}
