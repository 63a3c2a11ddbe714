"""Implements `$natural` order for a collection that is not capped, as near to the order of insertion as possible.

Documents are stored by `_id`. Numbers, dates and ObjectIds usually rise with each insert, so their order is used. A
string, object or binary `_id` says nothing about insertion, so these documents come in the order of their last writes.
The shards of a cut collection have no common order of writes, so there a query that must order such documents is
refused.
"""

from collections.abc import Mapping, Sequence
from typing import Any, Final, NamedTuple

from zkv.documents.errors import Code, DocumentError
from zkv.documents.meter import Hold, each, ordered
from zkv.documents.query import compile_sort
from zkv.documents.scalars.sizes import OBJECT_BYTES
from zkv.documents.store.layout import limits
from zkv.documents.store.layout.bson_codec import Document
from zkv.documents.store.layout.collection import Index
from zkv.documents.store.layout.parallel import RunAll
from zkv.documents.store.layout.requests import Steps
from zkv.documents.store.layout.stored_documents import Stored
from zkv.documents.store.planning.min_max import Bounds, Hint
from zkv.documents.store.planning.plan import Plan
from zkv.documents.store.sources.chained_source import ChainedSource
from zkv.documents.store.sources.dropped_collection_checks import OpenCollection
from zkv.documents.store.sources.large_documents import CompleteSource
from zkv.documents.store.sources.sources import BucketSource, IdSource, KeyRange, Source
from zkv.documents.values import order

NATURAL: Final = "$natural"
_BY_WRITES: Final = KeyRange(bytes([order.STRING]), bytes([order.OBJECT_ID]))


def natural_direction(sort: Mapping[str, Any], hint: Hint) -> int:
    """1 or -1 if the sort or the hint is `$natural`, else 0. Raises DocumentError for an invalid or contrary hint."""
    hint = hint.hint if isinstance(hint, Bounds) else hint
    hinted = 0
    if isinstance(hint, Mapping) and NATURAL in hint:
        if len(hint) > 1 or isinstance(hint[NATURAL], bool) or hint[NATURAL] not in (1, -1):
            raise DocumentError("a hint with $natural must be {$natural: 1} or {$natural: -1}")
        hinted = int(hint[NATURAL])
    if NATURAL not in sort:
        return hinted
    if hint and hinted != int(sort[NATURAL]):
        raise DocumentError("a sort by $natural allows only the same $natural as its hint; remove the hint")
    return int(sort[NATURAL])


class NaturalOrder(NamedTuple):
    """A `Reader` of all documents in `$natural` order, or in its reverse."""

    reverse: bool

    @property
    def indexes(self) -> Sequence[Index]:
        """No index is read, so the result is empty."""
        return ()

    def source(self, opened: OpenCollection, run_all: RunAll) -> Source:
        """Create a source of all documents in `$natural` order, or in its reverse.

        Documents are ordered by `_id`. Those whose `_id` sorts from strings to below ObjectIds are ordered among
        themselves by their last writes.
        """
        by_id = compile_sort({"_id": -1 if self.reverse else 1})
        below, above = (
            Plan(of_ids=ids, reverse=self.reverse, is_sorted=True).source(opened, by_id, run_all, None)
            for ids in (KeyRange(b"", _BY_WRITES.low), KeyRange(_BY_WRITES.high))
        )
        sources = [below, CompleteSource(opened, _ByWrites(opened, reverse=self.reverse)), above]
        return ChainedSource(sources[::-1] if self.reverse else sources, overlap=False)

    def stage(self) -> Document:
        """Describe the read as a `COLLSCAN` stage for `explain`."""
        return {"stage": "COLLSCAN", "direction": "backward" if self.reverse else "forward"}


class _ByWrites:
    """A `Source` of the documents with a string, object or binary `_id`, in the order of their last writes.

    Its first page scans all of them, to sort them by their versions.
    """

    def __init__(self, opened: OpenCollection, *, reverse: bool) -> None:
        self._opened = opened
        self._reverse = reverse
        self._documents: IdSource | None = None
        self._hold = Hold()

    @property
    def is_finished(self) -> bool:
        """Whether the source has returned all of its documents."""
        return self._documents is not None and self._documents.is_finished

    def next_page(self, limit: int) -> Steps[list[Stored]]:
        """Return the next documents. The first call scans the range and sorts its `_id`s by version."""
        if self._documents is None:
            self._documents = IdSource(self._opened, (yield from self._ids()))
        return (yield from self._documents.next_page(limit))

    def _ids(self) -> Steps[list[bytes]]:
        found: list[tuple[int, bytes]] = []
        for bucket in self._opened.buckets:
            source = BucketSource(self._opened, bucket, _BY_WRITES, reverse=True)  # so a snapshot keeps the rows
            while not source.is_finished:
                page = yield from source.next_page(limits.PAGE_ROWS)
                self._hold.add(sum([len(stored.encoded_id) + OBJECT_BYTES for stored in page]))
                self._opened.passed += len(page)
                found += [(stored.row.version, stored.encoded_id) for stored in page]
                self._require_order(len(found))
        return [encoded for _, encoded in each(ordered(found, reverse=self._reverse))]

    def _require_order(self, documents: int) -> None:
        """Raise DocumentError if several documents of a cut collection would have to be ordered by their versions.

        A sharded collection is exempt. As in MongoDB, it promises no order across its parts.
        """
        collection = self._opened.collection
        if documents > 1 and collection.has_roots and not collection.is_sharded:
            what = f"string, object and binary _ids have no $natural order in the cut collection {collection.namespace}"
            raise DocumentError(f"{what}; sort by a field", Code.IllegalOperation)
