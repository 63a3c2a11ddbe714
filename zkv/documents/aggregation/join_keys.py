"""The equalities by which a join looks up the documents of another collection, in an index or in a hash table."""

from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from itertools import product
from typing import Any, Final, NamedTuple

from bson import Regex

from zkv.documents.aggregation.conditions import Spec, reads_no_document
from zkv.documents.aggregation.stage import Document
from zkv.documents.errors import DocumentError
from zkv.documents.expressions import Variables, compile_expression
from zkv.documents.meter import each
from zkv.documents.query import compile_filter
from zkv.documents.query.expression_ranges import is_field, operation
from zkv.documents.scalars.sizes import check_array_size
from zkv.documents.store.layout.exact_bson import as_decoded
from zkv.documents.values import MISSING, lookup
from zkv.documents.values.collated import sort_key, sort_keys
from zkv.documents.values.order import unwrapped

# What a join searches for, by sort keys. With one JoinKey, each is a value. Otherwise it is a tuple with one for each.
Values = dict[Any, Any]

_NULL: Final = sort_key(None)


class JoinKey(NamedTuple):
    """The side of an equality that belongs to the other collection.

    `keys` returns the distinct sort keys under which a document of that collection matches. A filter on `path` finds at
    least those documents. If `finds_arrays` is false, the filter cannot be used to search for a value that is an array.
    """

    path: str
    keys: Callable[[Document], Collection[Any]]
    finds_arrays: bool = True

    def filter(self, values: Collection[Any]) -> Spec:
        """Return a filter that finds at least the documents with these values. It is empty if none can select them."""
        if not self.finds_arrays and any(isinstance(one, list) for one in values):
            return {}
        plain = [None if one is MISSING else one for one in values if not _is_operator(one)]
        parts = [{self.path: {"$in": plain}}, *({self.path: {"$eq": one}} for one in values if _is_operator(one))]
        wanted: Spec = as_decoded(parts[0] if len(parts) == 1 else {"$or": parts})
        return wanted


def _is_operator(value: Any) -> bool:
    """Return whether `$in` would interpret the value as an operator or a pattern instead of comparing it."""
    if isinstance(value, Mapping):
        return next(iter(value), "").startswith("$")
    return isinstance(unwrapped(value), Regex)


class Equality(NamedTuple):
    """A condition of `$lookup`: a document matches if its `key` is among the `values` of the outer document.

    `values` gives None if it cannot compute them. `has_several` says that it can give more than one.
    """

    key: JoinKey
    values: Callable[[Document, Variables], list[Any] | None]
    has_several: bool


def field_key(path: str) -> JoinKey:
    """Return the JoinKey for `foreignField`. An array there matches as a whole, and by each of its elements."""
    is_null = compile_filter({path: None}).matches  # or missing, also in one of several documents

    def keys(document: Document) -> Collection[Any]:
        found = {_NULL: None} if is_null(document) else {}
        for value in lookup(document, path):
            found[sort_key(value)] = None
            if isinstance(value, list):
                found |= dict.fromkeys(map(sort_key, each(value)))
        return tuple(found)

    return JoinKey(path, keys)


def equal_fields(local: str, foreign: str) -> Equality:
    """Return the Equality of `localField` and `foreignField`."""
    return Equality(field_key(foreign), lambda document, _: elements(document, local) or [None], has_several=True)


def equality_in(condition: Spec, names: Iterable[str]) -> Equality | None:
    """Return a result of `conditions_of` as an Equality, if it compares a field with what these variables determine."""
    name, operands = operation(condition.get("$expr"))
    if name not in ("$eq", "$in"):
        return None
    field, other = operands
    if not is_field(field) or not reads_no_document(other):
        return None
    own, wanted = compile_expression(field), compile_expression(other, names)

    def values(_: Document, variables: Variables) -> list[Any] | None:
        try:
            value = wanted({}, variables)
        except DocumentError:
            return None
        return [value] if name == "$eq" else value if isinstance(value, list) else None

    # A dotted path through an array evaluates to a new array, which no filter can search for.
    key = JoinKey(field[1:], lambda document: (sort_key(own(document, {})),), finds_arrays="." not in field)
    return Equality(key, values, has_several=name == "$in")


def keys_of(keys: Sequence[JoinKey]) -> Callable[[Document], Collection[Any]]:
    """Return the function that gives a document's keys for all of these equalities. They are those of `combined`."""
    if len(keys) == 1:
        return keys[0].keys
    return lambda document: [(0, one) for one in product(*[key.keys(document) for key in keys])]


def combined(values: Sequence[list[Any]]) -> Values:
    """Return what a join searches for, given the values for each of its equalities."""
    if len(values) == 1:
        return by_key(values[0])
    return {(0, sort_keys(one)): one for one in product(*values)}


def by_key(values: Collection[Any]) -> Values:
    """Return the distinct values, each under its sort key."""
    return {sort_key(value): value for value in each(values)}


def elements(document: Mapping[str, Any], path: str) -> list[Any]:
    """Return the values at a dotted path of the document, with each array replaced by its elements."""
    found: list[Any] = []
    for value in lookup(document, path):
        check_array_size("$lookup", len(found) + (len(value) if isinstance(value, list) else 1))
        found += value if isinstance(value, list) else [value]
    return found
