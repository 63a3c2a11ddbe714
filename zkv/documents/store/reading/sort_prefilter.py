"""Drops the documents that cannot be among the first of a sort, by the bytes of the first sorted field.

That saves decoding them and computing their sort keys, which a query with a limit needs for only a few.

A document is dropped only if enough others have a better value of the same type.
"""

from collections.abc import Callable, Iterable, Sequence
from itertools import compress, islice, repeat
from operator import gt, itemgetter, lt
from struct import unpack
from typing import Any, Final

from zkv.documents.collation.scopes import is_ambient
from zkv.documents.meter import each, tick
from zkv.documents.query.used_paths import sort_paths
from zkv.documents.store.layout.bson_codec import decode_joined, enclosed
from zkv.documents.store.layout.field_cutting import Column, column
from zkv.documents.store.layout.pages import as_page
from zkv.documents.store.layout.stored_documents import Stored
from zkv.documents.store.reading.query import Query

_WANTED_MAX: Final = 10_000
_DOCUMENTS_MIN: Final = 16  # of a page, or of one of its layouts
_PAGE_BYTES_MAX: Final = 2 * 1024 * 1024
_LAYOUTS_MAX: Final = 4  # that are tried on one page
_TEXT_BYTES_MAX: Final = 256  # a longer string does not become a bound
_STRING: Final = 2


def _numbers(code: str) -> Callable[[Sequence[bytes]], Sequence[Any]]:
    return lambda values: unpack(f"<{len(values)}{code}", b"".join(values))


# By BSON type: turns encoded values into Python values with the same order. The bytes of UTF-8 have that of the text.
_READERS: Final[dict[int, Callable[[Sequence[bytes]], Sequence[Any]]]] = {
    1: _numbers("d"),
    _STRING: lambda values: list(map(itemgetter(slice(4, -1)), values)),
    7: list,  # ObjectId
    9: _numbers("q"),  # date
    16: _numbers("i"),
    18: _numbers("q"),
}


class SortPrefilter:
    """Filters the pages of all matches of a query, of which the first `wanted` in its order are needed.

    Invariant: a document is dropped only if `wanted` others that were passed on have a strictly better value of the
    same BSON type. So values of different types are never compared, and the sort alone decides ties. `_best` has these
    values in order, by type.

    With `is_match`, the pages can have other documents too. It tests only those that would be among the best.
    """

    def __init__(self, query: Query, wanted: int | None, is_match: Callable[[Stored], bool] | None = None) -> None:
        self._is_match = is_match
        sort = query.given_sort
        self._path, direction = next(iter(sort.items()), ("", 1))
        self._is_descending = direction == -1
        self._query = query
        self._best: dict[int, list[Any]] = {}
        can_fail = len(sort.keys() - {self._path, "_id"}) > 1  # for parallel arrays, also in a dropped document
        is_plain = sort_paths(sort) and "." not in self._path and not can_fail
        self._wanted = wanted if is_plain and wanted is not None and wanted <= _WANTED_MAX else 0

    def candidates(self, found: Sequence[Stored]) -> Sequence[Stored]:
        """Return a page without documents that are surely not among the first."""
        if not self._wanted or len(found) < _DOCUMENTS_MIN:
            return found
        page = as_page(found)
        if sum(map(len, page.contents)) > _PAGE_BYTES_MAX:
            return found
        passes = [True] * len(page)
        unread, contents = list(range(len(page))), page.contents
        for _ in range(_LAYOUTS_MAX):
            tick()
            read = column(contents, self._path.encode(errors="surrogatepass"))
            for place in self._beaten(read, page, unread) if read is not None else ():
                passes[unread[place]] = False
            done = read.places if read is not None else [0]
            if len(unread) - len(done) < _DOCUMENTS_MIN:
                break
            unread = sorted(set(unread).difference(map(unread.__getitem__, done)))
            contents = [page.contents[place] for place in unread]
        return found if all(passes) else page.only(passes)

    def _beaten(self, read: Column, page: Sequence[Stored], unread: Sequence[int]) -> Sequence[int]:
        """Add the values of a column to the best ones, and return the places of those that are worse than enough.

        The column has the documents of the page that are at the places in `unread`.
        """
        kind = read.head[0]
        if kind not in _READERS or not self._is_seen_as_stored(read):
            return ()
        values, best = _READERS[kind](read.values), self._best.setdefault(kind, [])
        is_better, is_worse = (gt, lt) if self._is_descending else (lt, gt)  # both are false for NaN
        pairs: Iterable[tuple[Any, int]] = zip(values, read.places, strict=True)
        pairs = compress(pairs, map(is_better, values, repeat(best[-1]))) if len(best) == self._wanted else pairs
        rivals = [one for one in pairs if (len(one[0]) <= _TEXT_BYTES_MAX if kind == _STRING else one[0] == one[0])]
        if (is_match := self._is_match) is not None:
            rivals.sort(reverse=self._is_descending)
            rivals = list(islice((one for one in each(rivals) if is_match(page[unread[one[1]]])), self._wanted))
        best += map(itemgetter(0), rivals)
        best.sort(reverse=self._is_descending)
        del best[self._wanted :]
        return list(compress(read.places, map(is_worse, values, repeat(best[-1])))) if len(best) == self._wanted else ()

    def _is_seen_as_stored(self, read: Column) -> bool:
        """Whether neither a collation nor the caller's form gives these values another order."""
        form = self._query.form
        if read.head[0] == _STRING and (self._query.collation is not None or is_ambient()):
            return False
        if form is None:
            return True
        documents = decode_joined(b"".join([enclosed(read.head + value) for value in read.values]))
        return form.lens(frozenset((self._path,)), True).passes(documents)
