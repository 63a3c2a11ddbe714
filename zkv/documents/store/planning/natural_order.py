"""Implements `$natural` order for a collection that is not capped, as near to the order of insertion as possible.

Documents are stored by `_id`, and a row has only the version of its last write. Numbers, dates and ObjectIds usually
rise with each insert, so their order is used, unless the versions prove that the numbers have not risen. A string,
object or binary `_id` says nothing about insertion, so these documents come in the order of their last writes. The
shards of a cut collection have no common order of writes, so there a query that must order such documents is refused.
"""

from collections.abc import Mapping, Sequence
from typing import Any, Final, NamedTuple

from zkv.documents.errors import Code, DocumentError
from zkv.documents.meter import Hold, each, ordered
from zkv.documents.query import compile_sort
from zkv.documents.scalars.sizes import OBJECT_BYTES
from zkv.documents.store.layout import limits, requests
from zkv.documents.store.layout.bson_codec import Document
from zkv.documents.store.layout.collection import Index
from zkv.documents.store.layout.keys import COUNT, DESCRIPTION
from zkv.documents.store.layout.parallel import RunAll
from zkv.documents.store.layout.requests import Steps
from zkv.documents.store.layout.stored_documents import Stored
from zkv.documents.store.overlay import OWN_VERSIONS
from zkv.documents.store.planning.min_max import Bounds, Hint
from zkv.documents.store.planning.plan import Plan
from zkv.documents.store.sources.chained_source import ChainedSource
from zkv.documents.store.sources.dropped_collection_checks import OpenCollection
from zkv.documents.store.sources.large_documents import CompleteSource
from zkv.documents.store.sources.sources import BucketSource, IdSource, KeyRange, Source
from zkv.documents.values import order

NATURAL: Final = "$natural"
_BY_WRITES: Final = KeyRange(bytes([order.STRING]), bytes([order.OBJECT_ID]))
_NUMBERS: Final = KeyRange(b"", _BY_WRITES.low)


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
            for ids in (_NUMBERS, KeyRange(_BY_WRITES.high))
        )
        strings = CompleteSource(opened, _ByWrites(opened, _BY_WRITES, reverse=self.reverse))
        sources: list[Source] = [_Numbers(opened, below, reverse=self.reverse), strings, above]
        return ChainedSource(sources[::-1] if self.reverse else sources, overlap=False)

    def stage(self) -> Document:
        """Describe the read as a `COLLSCAN` stage for `explain`."""
        return {"stage": "COLLSCAN", "direction": "backward" if self.reverse else "forward"}


class _Numbers:
    """A `Source` of the documents whose `_id` is a number. It reads `by_id`, unless the numbers have not risen."""

    def __init__(self, opened: OpenCollection, by_id: Source, *, reverse: bool) -> None:
        self._opened = opened
        self._source = by_id
        self._reverse = reverse
        self._is_chosen = opened.collection.has_roots or opened.collection.is_sharded

    @property
    def is_finished(self) -> bool:
        """Whether the source has returned all of its documents."""
        return self._source.is_finished

    def next_page(self, limit: int) -> Steps[Sequence[Stored]]:
        """Return the next documents. The first call chooses their order."""
        if not self._is_chosen and (yield from self._has_disorder()):
            self._source = CompleteSource(self._opened, _ByWrites(self._opened, _NUMBERS, reverse=self._reverse))
        self._is_chosen = True
        return (yield from self._source.next_page(limit))

    def _has_disorder(self) -> Steps[bool]:
        """Whether each version is that of an insert, and the first page or the last insert contradicts the `_id`s.

        Each update writes a description. An insert writes its documents, their index entries, and then the count.
        """
        collection = self._opened.collection
        keys = [collection.roots[0] + DESCRIPTION, collection.roots[0] + COUNT]
        description, count = map((yield requests.read_rows(keys)).get, keys)
        if description is not None or count is None:
            return False
        source = BucketSource(self._opened, 0, _NUMBERS, reverse=self._reverse)
        page = yield from source.next_page(limits.FIRST_PAGE_ROWS)
        versions = [stored.row.version for stored in page]
        if len(versions) < 2 or max(versions) >= OWN_VERSIONS:  # a transaction describes its updates at its commit
            return False
        if versions != sorted(versions, reverse=self._reverse):
            return True
        batch = sum([version == versions[0] - place for place, version in enumerate(versions)])
        return self._reverse and count.version > versions[0] + batch * len(collection.indexes) + 2


class _ByWrites:
    """A `Source` of the documents with these `ids`, in the order of their last writes.

    Its first page scans all of them, to sort them by their versions.
    """

    def __init__(self, opened: OpenCollection, ids: KeyRange, *, reverse: bool) -> None:
        self._opened = opened
        self._range = ids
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
            source = BucketSource(self._opened, bucket, self._range, reverse=True)  # so a snapshot keeps the rows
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
