"""Passes equal documents through a `$group` that only counts as one document, which says for how many it stands.

`Counter` finds the equal ones without a Python call for each. A part of the documents that has unusual values goes on
unchanged, so the stages alone decide what such values mean.

The stages still make the groups, in the query's collation. The shortcut also works after `$unwind`.
"""

from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from datetime import datetime
from itertools import chain, islice, repeat
from types import NoneType
from typing import Any, Final, NamedTuple

from bson import Binary, Int64, ObjectId

from zkv.documents.aggregation.accumulators import TIMES, is_count
from zkv.documents.aggregation.stage import Document, ParsedStages
from zkv.documents.aggregation.stages.shaping import with_value
from zkv.documents.expressions.evaluation import is_null
from zkv.documents.meter import each, tick
from zkv.documents.query.expression_ranges import is_field, operation
from zkv.documents.values import MISSING

_PART_DOCUMENTS: Final = 256  # between two ticks
_SMALL_PAGE_BYTES: Final = 2 * 1024 * 1024  # the documents of a larger page are decoded and counted one by one
_PART_ROWS_MAX: Final = 16_384  # elements of their arrays
_PATHS_MAX: Final = 8
_ROWS_MAX: Final = 20_000  # different ones that a tally holds
_BYTES_MAX: Final = 16 * 1024 * 1024  # of the documents from which it holds values
# Within each set of `_COUNTED`, values that are equal in Python belong to one group. That is not so for 1 and True.
_SCALARS: Final = frozenset((str, bytes, Binary, ObjectId, datetime, NoneType, type(MISSING)))
_COUNTED: Final = (_SCALARS | {int, Int64, float}, _SCALARS | {bool})


class Counting(NamedTuple):
    """Stages that count documents by their values at `paths`, after an `$unwind` of the path `unwound` if it is set.

    `keeps_empty` is its option `preserveNullAndEmptyArrays`.
    """

    paths: tuple[str, ...]
    unwound: str = ""
    keeps_empty: bool = False


def key_paths(key: Any) -> tuple[str, ...]:
    """Return the paths of a group's `_id` if it is a field or an object of fields, and otherwise none."""
    fields = list(key.values()) if isinstance(key, Mapping) and not operation(key)[0] else [key]
    return tuple(field[1:] for field in fields) if all(map(is_field, fields)) else ()


def counting_of(stages: ParsedStages) -> Counting | None:
    """Describe the first stages of a valid pipeline, or return None unless they only count by fields."""
    unwind: Mapping[str, Any] = {"path": "$"}
    if stages and stages[0][0] == "$unwind":
        (_, spec), *stages = stages
        unwind = spec if isinstance(spec, Mapping) else {"path": spec}
    name, spec = stages[0] if stages else ("", {})
    if name == "$group" and all(is_count(part) for field, part in each(spec.items()) if field != "_id"):
        paths = key_paths(spec["_id"])
    else:
        paths = key_paths(spec) if name == "$sortByCount" else ()
    if not 0 < len(paths) <= _PATHS_MAX or "includeArrayIndex" in unwind:
        return None
    return Counting(paths, unwind["path"][1:], unwind.get("preserveNullAndEmptyArrays", False))


class Tally:
    """Counts equal documents. Its results make the same groups, in the same order, as the documents that it got.

    A row has the values of the paths in one unwound document. Its result has an array of one element for `$unwind`.
    """

    def __init__(self, counting: Counting) -> None:
        self._unwound = counting.unwound.split(".") if counting.unwound else []
        self._keeps_empty = counting.keeps_empty
        self._paths = [path.split(".") for path in dict.fromkeys(counting.paths)]
        self._rows: Counter[Any] = Counter()
        self._types: list[set[type]] = [set() for _ in self._paths]  # of all values that were counted
        self._bytes = 0

    def add(self, documents: Iterable[Document], size: int) -> Iterator[Document]:
        """Take documents of `size` bytes, and yield those that cannot wait for `results`."""
        rest = iter(documents)
        while part := list(islice(rest, _PART_DOCUMENTS if size <= _SMALL_PAGE_BYTES else 1)):
            tick()
            rows = self._rows_of(part)
            self._rows.update(rows or ())
            if rows is None or len(self._rows) > _ROWS_MAX:
                yield from self.results()
            if rows is None:
                yield from part
        self._bytes += size
        if self._bytes > _BYTES_MAX:
            yield from self.results()

    def results(self) -> Iterator[Document]:
        """Yield a document for each different row so far, and forget these."""
        rows, self._rows, self._bytes = self._rows, Counter(), 0
        for row, times in rows.items():
            document: Document = {TIMES: times}
            for path, value in zip(self._paths, row if len(self._paths) > 1 else [row], strict=True):
                document = with_value(document, path, value)
            if self._unwound:
                [element] = _column([document], self._unwound) or [MISSING]
                document = with_value(document, self._unwound, [None if element is MISSING else element])
            yield document

    def _rows_of(self, documents: Sequence[Document]) -> Iterable[Any] | None:
        """Return the rows of the documents, or None if they have a value that cannot be counted here."""
        arrays = self._arrays(documents) if self._unwound else ()
        if arrays is None:
            return None
        columns, depth = [], len(self._unwound)
        for path, known in zip(self._paths, self._types, strict=True):
            if depth and path[:depth] == self._unwound:
                column = _column(list(chain.from_iterable(arrays)), path[depth:])
            elif (column := _column(documents, path)) is not None and depth:
                column = list(chain.from_iterable(map(repeat, column, map(len, arrays))))
            if column is None or not any(map((types := known.union(map(type, column))).issubset, _COUNTED)):
                return None
            known |= types
            columns.append(column)
        return columns[0] if len(columns) == 1 else zip(*columns, strict=True)

    def _arrays(self, documents: Sequence[Document]) -> Sequence[Sequence[Any]] | None:
        """Return the elements that `$unwind` takes from each document, or None if it does more, or they are many."""
        arrays = _column(documents, self._unwound)
        if arrays is None:
            return None
        if set(map(type, arrays)) != {list}:
            arrays = [one if type(one) is list else [] if is_null(one) else [one] for one in arrays]
        is_complete = not self._keeps_empty or all(arrays)
        return arrays if is_complete and sum(map(len, arrays)) <= _PART_ROWS_MAX else None


def _column(values: Sequence[Any], path: Sequence[str]) -> Sequence[Any] | None:
    """Return what each value has at the path, or None if the path leads through something else than objects."""
    for name in path:
        if not {dict}.issuperset(map(type, values)):
            return None
        values = list(map(dict.get, values, repeat(name), repeat(MISSING)))
    return values
