"""Defines the columns that queries use. Each gets its keys from the code that indexes, sorts and groups use."""

from collections.abc import Callable, Hashable, Iterable, Mapping, Sequence
from functools import partial
from typing import Any, Final

from zkv.documents.aggregation.accumulators import TIMES
from zkv.documents.aggregation.tallies import Counting, Tally
from zkv.documents.collation import Collation, fold
from zkv.documents.collation.scopes import run_in
from zkv.documents.errors import DocumentError
from zkv.documents.meter import each
from zkv.documents.query import compile_filter, distinct_values
from zkv.documents.query.sort import sort_values
from zkv.documents.store.catalogue.forms import Form
from zkv.documents.store.copies import costs
from zkv.documents.store.copies.columns import UNUSUAL, Definition, Keys
from zkv.documents.store.indexes.ranked_text import ranked_entries
from zkv.documents.store.indexes.text import TERM
from zkv.documents.store.layout.bson_codec import Document, encode, encode_exactly
from zkv.documents.store.layout.collection import Index
from zkv.documents.store.layout.page_decoding import exact_page
from zkv.documents.store.layout.pages import Page
from zkv.documents.values import encode_key, is_exact
from zkv.documents.values.indexed_values import index_values

HOLDS: Final = b"\1"  # the key of a document that satisfies a condition
_ABSENT: Final = ()


def of_path(path: str, collation: Collation | None) -> Definition:
    """The keys that an index of this path has."""
    is_top = "." not in path

    def derive(document: Document) -> Keys:
        if is_top and collation is None and type(value := document.get(path)) is not list:
            return encode_key(value)
        return _packed({_encoded(one, collation) for one in each(index_values(document, path))})

    return _for_each(("path", path, collation), derive)


def of_condition(path: str, operator: str, operand: Any) -> Definition:
    """HOLDS for the documents that satisfy one condition, in which no collation has a part."""
    spec = {path: {operator: operand}}
    test = compile_filter(spec)
    return _for_each(encode(spec), lambda one: HOLDS if test.matches(one) else _ABSENT, is_exact=test.tests_types)


def of_order(sort: Mapping[str, Any], ties: int, collation: Collation | None) -> Definition:
    """The `order_key` of each document."""

    def derive(document: Document) -> Keys:
        values = list(map(document.get, sort))
        if is_nested or list in map(type, values):
            values = list(run_in(collation, sort_values, sort, document))
        return order_key(sort, values, document["_id"], ties, collation)

    is_nested = "." in "".join(sort)
    return _for_each(("order", *sort.items(), ties, collation), derive, cost=costs.KEY * (len(sort) + 1))


def order_key(sort: Mapping[str, Any], values: Sequence[Any], id: Any, ties: int, collation: Collation | None) -> bytes:
    """Return bytes that order a document with these `sort_values` and this `_id`, or UNUSUAL if a value is too long."""
    keys = [_encoded(value, collation, way == -1) for value, way in zip(values, sort.values(), strict=True)]
    keys.append(encode_key(id, descending=ties == -1))
    return b"".join(keys) if all(map(is_exact, keys)) else UNUSUAL


def of_form(form: Form, path: str | None, *, null_may_lack: bool) -> Definition:
    """UNUSUAL for the documents that the form shows otherwise at this path. None stands for all paths."""

    def derive(page: Page) -> Sequence[Keys]:
        passes = form.lens(None if path is None else frozenset((path,)), null_may_lack).passes
        if passes(page.documents):
            return [_ABSENT] * len(page)
        return [_ABSENT if passes((one,)) else UNUSUAL for one in each(page.documents)]

    return Definition((form.identity, path, null_may_lack), derive, costs.KEY if path is None else 1)


def of_text(index: Index) -> Definition:
    """The entries of a ranked text index with the texts of this one, and without other fields."""
    derive = partial(ranked_entries, index._replace(fields=((TERM, False),)))
    return _for_each(("text", index.number), lambda document: _packed(derive(document)), cost=costs.TEXT_KEYS)


def of_distinct(path: str) -> Definition:
    """A key for each value that `distinct` takes from a document."""
    return _for_each(("distinct", path), lambda one: _packed(map(encode_key, distinct_values((one,), path))))


def of_counting(counting: Counting) -> Definition:
    """BSON that counts as the document does, with only the fields of the groups: one key for each unwound element."""

    def derive(document: Document) -> Keys:
        tally = Tally(counting)
        if next(tally.add((document,), 0), None) is not None:  # it has a value that only the stages can count
            return encode_exactly({name: document[name] for name in names if name in document})
        return _packed(key for row in tally.results() for key in [encode(_without_times(row))] * row[TIMES])

    def derive_fields(document: Document) -> Keys:
        return encode_exactly({name: document[name] for name in names if name in document})

    names = list(dict.fromkeys(path.partition(".")[0] for path in (*counting.paths, counting.unwound) if path))
    is_simple = not counting.unwound and "." not in "".join(counting.paths)
    return _for_each(counting, derive_fields if is_simple else derive, cost=3 * costs.KEY, is_exact=True)


def _without_times(row: Document) -> Document:
    return {name: value for name, value in row.items() if name != TIMES}


def _encoded(value: Any, collation: Collation | None, descending: bool = False) -> bytes:
    return encode_key(value if collation is None else fold(value, collation), descending=descending)


def _packed(keys: Iterable[bytes]) -> Keys:
    found = tuple(sorted(keys))
    return found[0] if len(found) == 1 else found


def _for_each(
    name: Hashable, derive: Callable[[Document], Keys], *, cost: int = costs.KEY, is_exact: bool = False
) -> Definition:
    """Define a column by a function of one document. If that raises DocumentError, the document is UNUSUAL."""

    def attempt(document: Document) -> Keys:
        try:
            return derive(document)
        except DocumentError:
            return UNUSUAL

    return Definition(
        name, lambda page: list(map(attempt, exact_page(page) if is_exact else each(page.documents))), cost
    )
