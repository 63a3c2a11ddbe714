"""Defines the columns that queries use. Each gets its keys from the code that indexes, sorts and groups use."""

from collections.abc import Callable, Hashable, Iterable, Mapping, Sequence
from functools import partial
from itertools import chain, islice, repeat
from operator import is_
from types import NoneType
from typing import Any, Final

from bson import Binary, ObjectId

from zkv.documents.aggregation.accumulators import TIMES
from zkv.documents.aggregation.tallies import Counting, Tally
from zkv.documents.collation import Collation, fold
from zkv.documents.collation.scopes import run_in
from zkv.documents.errors import DocumentError
from zkv.documents.meter import each, tick
from zkv.documents.query import compile_filter, distinct_values
from zkv.documents.query.sort import sort_values
from zkv.documents.store.catalogue.forms import Form
from zkv.documents.store.copies import costs
from zkv.documents.store.copies.columns import UNUSUAL, Definition, Keys
from zkv.documents.store.layout import field_cutting
from zkv.documents.store.layout.bson_codec import Document, encode, encode_exactly
from zkv.documents.store.layout.page_decoding import decoded_page, exact_fields
from zkv.documents.store.layout.pages import Page
from zkv.documents.store.reading.ties import with_ties
from zkv.documents.values import MISSING, encode_key, is_exact
from zkv.documents.values.indexed_values import index_values
from zkv.documents.values.keys import EXACT_BYTES_MAX

HOLDS: Final = b"\1"  # the key of a document that satisfies a condition
_ABSENT: Final = ()
_TOLD_APART: Final = frozenset((str, int, Binary, ObjectId, NoneType, type(MISSING)))


def of_path(path: str, collation: Collation | None) -> Definition:
    """The keys that an index of this path has."""

    def of_one(document: Document) -> Keys:
        return _packed({_encoded(one, collation) for one in each(index_values(document, path))})

    def derive(page: Page) -> Sequence[Keys]:
        values = _top_values(page, path, collation)
        if values is None:
            return _attempts(of_one, page.documents)
        if list not in map(type, values):
            return _all_encoded(values)
        arrays = [one or [MISSING] if type(one) is list else [one] for one in values]
        encoded = iter(_all_encoded(list(chain.from_iterable(arrays))))
        return [_packed(set(islice(encoded, len(one)))) for one in arrays]

    return Definition(("path", path, collation), derive, frozenset((path,)), costs.KEY)


def of_condition(path: str, operator: str, operand: Any) -> Definition:
    """HOLDS for the documents that satisfy one condition, in which no collation has a part."""
    spec = {path: {operator: operand}}
    test = compile_filter(spec)
    return _for_each(
        encode(spec), lambda one: HOLDS if test.matches(one) else _ABSENT, [path], is_exact=test.tests_types
    )


def of_order(sort: Mapping[str, Any], ties: int, collation: Collation | None) -> Definition:
    """The `order_key` of each document."""

    def of_one(document: Document) -> Keys:
        return order_key(sort, run_in(collation, sort_values, sort, document), document["_id"], ties, collation)

    def derive(page: Page) -> Sequence[Keys]:
        columns = []
        for path, direction in sort.items():
            if (values := _top_values(page, path, collation)) is None or list in map(type, values):
                return _attempts(of_one, decoded_page(_undecoded(page), frozenset((*sort, "_id"))))
            columns.append(_all_encoded(values, descending=direction == -1))
        columns.append([id for _, id in with_ties(page.documents, page, ties)])
        return [
            b"".join(keys) if max(map(len, keys)) <= EXACT_BYTES_MAX else UNUSUAL for keys in zip(*columns, strict=True)
        ]

    name = "order", *sort.items(), ties, collation
    return Definition(name, derive, frozenset(sort), costs.KEY * (len(sort) + 1))


def order_key(sort: Mapping[str, Any], values: Sequence[Any], id: Any, ties: int, collation: Collation | None) -> bytes:
    """Return bytes that order a document with these `sort_values` and this `_id`, or UNUSUAL if a value is too long."""
    keys = [_encoded(value, collation, way == -1) for value, way in zip(values, sort.values(), strict=True)]
    keys.append(encode_key(id, descending=ties == -1))
    return b"".join(keys) if all(map(is_exact, keys)) else UNUSUAL


def of_form(form: Form, path: str | None, *, null_may_lack: bool) -> Definition:
    """UNUSUAL for the documents that the form shows otherwise at this path. None stands for all paths."""

    def derive(page: Page) -> Sequence[Keys]:
        passes = form.lens(paths, null_may_lack).passes
        if passes(page.documents):
            return [_ABSENT] * len(page)
        return [_ABSENT if passes((one,)) else UNUSUAL for one in each(page.documents)]

    paths = None if path is None else frozenset((path,))
    return Definition((form.identity, path, null_may_lack), derive, paths, costs.KEY if path is None else 1)


def of_distinct(path: str) -> Definition:
    """A key for each value that `distinct` takes from a document."""
    return _for_each(("distinct", path), lambda one: _packed(map(encode_key, distinct_values((one,), path))), [path])


def of_counting(counting: Counting) -> Definition:
    """BSON that counts as the document does, with only the fields of the groups: one key for each unwound element."""

    def of_fields(document: Document) -> Keys:
        return encode_exactly({name: document[name] for name in names if name in document})

    def of_one(document: Document) -> Keys:
        tally = Tally(counting)
        if next(tally.add((document,), 0), None) is not None:  # it has a value that only the stages can count
            return of_fields(document)
        return _packed(key for row in tally.results() for key in [encode(_without_times(row))] * row[TIMES])

    def derive(page: Page) -> Sequence[Keys]:
        if not is_simple:
            return _attempts(of_one, exact_fields(_undecoded(page), frozenset(names)))
        cut = field_cutting.cut(page.contents, {name.encode() for name in names}) if page else None
        if cut is not None and not any(map(is_, cut, page.contents)):  # none has stayed whole
            return cut
        return _attempts(of_fields, exact_fields(_undecoded(page), frozenset(names)))

    names = list(dict.fromkeys(path.partition(".")[0] for path in (*counting.paths, counting.unwound) if path))
    is_simple = not counting.unwound and "." not in "".join(counting.paths)
    return Definition(counting, derive, frozenset(), costs.KEY * (1 if is_simple else 8))


def _without_times(row: Document) -> Document:
    return {name: value for name, value in row.items() if name != TIMES}


def _encoded(value: Any, collation: Collation | None, descending: bool = False) -> bytes:
    return encode_key(value if collation is None else fold(value, collation), descending=descending)


def _packed(keys: Iterable[bytes]) -> Keys:
    found = tuple(sorted(keys))
    return found[0] if len(found) == 1 else found


def _top_values(page: Page, path: str, collation: Collation | None) -> list[Any] | None:
    """Return the value of each document, if the path is a top-level field and no collation applies."""
    return None if "." in path or collation is not None else list(map(dict.get, page.documents, repeat(path)))


def _all_encoded(values: Sequence[Any], *, descending: bool = False) -> list[bytes]:
    """Encode each different value once, if Python's equality tells them apart."""
    encoded = partial(encode_key, descending=descending)
    if not _TOLD_APART.issuperset(map(type, values)):
        return list(map(encoded, each(values)))
    different = set(values)
    return list(map(dict(zip(different, map(encoded, each(different)), strict=True)).__getitem__, values))


def _undecoded(page: Page) -> Page:
    return Page(page, lambda stored: stored, page.contents)


def _attempts(derive: Callable[[Document], Keys], documents: Iterable[Document]) -> list[Keys]:
    """Derive the keys of each document. One for which that raises DocumentError is UNUSUAL."""

    def attempt(document: Document) -> Keys:
        tick()
        try:
            return derive(document)
        except DocumentError:
            return UNUSUAL

    return list(map(attempt, documents))


def _for_each(
    name: Hashable, derive: Callable[[Document], Keys], paths: Sequence[str], *, is_exact: bool = False
) -> Definition:
    """Define a column by a function of one document, which reads it at these paths."""
    own = frozenset(paths)

    def of_page(page: Page) -> list[Keys]:
        return _attempts(derive, exact_fields(_undecoded(page), own) if is_exact else page.documents)

    return Definition(name, of_page, own, costs.KEY)
