"""Checks that the cached collection with which a read began is still valid. All reads use this one place.

A read passes the index row of each page's bucket to its OpenCollection. It reads that row with the page, or after it.
The first such row must have the cached version, or the read begins again. Later ones may differ, as long as the
collection and the indexes in use still exist, because their rows are deleted only after a drop. So several pages that
the caller gets at once need only one check, at the end.
"""

from collections.abc import Callable, Sequence, Set

from zkv.core.shard.key_layout import Row
from zkv.documents.errors import Code, DocumentError
from zkv.documents.store.catalogue.catalogue import Catalogue, is_current
from zkv.documents.store.catalogue.state import attempts
from zkv.documents.store.catalogue.tenancy import Tenancy
from zkv.documents.store.layout import requests
from zkv.documents.store.layout.collection import Collection, Index, Namespace, index_row_keys
from zkv.documents.store.layout.keys import COUNT
from zkv.documents.store.layout.requests import Steps
from zkv.errors import NoSuchTable

_NO_IDS: Set[bytes] = frozenset()


class ChangedCollection(Exception):
    """Another client has changed the indexes or dropped the collection."""


class MovedDocument(ChangedCollection):
    """A document has moved to another bucket, and the query cannot find its place among the results."""


class DroppedIndex(ChangedCollection):
    """The collection is still there, but an index that the read uses is not."""


class NeedsOtherPlan(ChangedCollection):
    """The collection has documents that the plan would miss, so the read must begin again: see `form_matches`.

    The steps of `preparation` run before that.
    """

    def __init__(self, preparation: Steps[None] | None = None) -> None:
        self.preparation = preparation


class OpenCollection:
    """A collection during one read, with the checks that it is still the same.

    Invariant: a page is valid once `confirm` has accepted an index row that was read no earlier than the page. With a
    `catalogue`, a confirmed read survives changes that leave its `indexes` in place. Without one, any change raises
    ChangedCollection.

    - `best_unread`: a source that knows it sets the best rank of its remaining documents: see `text.ranking`.
    - `buckets`: the buckets that can have the documents which the read wants.
    - `expired`: the encoded `_id`s whose entries the sources leave out. If it is None, any entry can be that of an
      expired document, so no entry may stand in for its document.
    - `found_in`: with a placement, the bucket in which an index entry has named each unread document.
    - `has_left_out`: a sorted read has left out a document, because its entry had moved since the scan.
    - `hidden`: the number of documents that were read, and have turned out to be expired.
    - `indexes`: the indexes that the read uses.
    - `is_confirmed`: the collection was current at some moment of the read.
    - `is_paged`: the query has a skip or a limit above 1, so its order must be the same for each of these.
    - `keys_examined`: the number of index entries that were read.
    - `passed`: the number of documents that a source has read but not returned.
    - `needs_moment`: a source sets it to False if its pages need not show one moment.
    """

    __slots__ = (
        "_catalogue",
        "_unchecked",
        "best_unread",
        "buckets",
        "collection",
        "expired",
        "found_in",
        "has_left_out",
        "hidden",
        "indexes",
        "is_confirmed",
        "is_paged",
        "keys_examined",
        "needs_moment",
        "passed",
    )

    def __init__(self, collection: Collection, catalogue: Catalogue | None = None, buckets: Sequence[int] = ()) -> None:
        self.best_unread: tuple[float, bytes] | None = None
        self.buckets = buckets or range(len(collection.prefixes))
        self.found_in: dict[bytes, int] = {}
        self.collection = collection
        self.indexes: Sequence[Index] = ()
        self.keys_examined = 0
        self.passed = self.hidden = 0
        self.expired: Set[bytes] | None = _NO_IDS
        self.is_confirmed = self.is_paged = self.has_left_out = False
        self.needs_moment = True
        self._catalogue = catalogue
        self._unchecked: set[int] | None = None  # within `checked_once`: the buckets of pages that wait for their check

    def confirm(self, bucket: int, row: Row | None) -> Steps[None]:
        """Raise ChangedCollection unless `row`, the bucket's index row, shows that the pages so far are valid.

        The first such row must have the cached version. If a later one differs, the collection is read again. It
        replaces `collection` if it has kept its name and the `indexes` in use.
        """
        if is_current(self.collection, bucket, row):
            self.is_confirmed = True
            return
        if not self.is_confirmed or self._catalogue is None:
            raise ChangedCollection
        known = self.collection
        found = yield from self._catalogue.without_view(known.namespace)
        if found is None or not found.continues(known):
            raise ChangedCollection
        if any(found.index_numbered(index.number) is None for index in self.indexes):
            raise DroppedIndex
        self.collection = found

    def check(self, buckets: Sequence[int] = ()) -> Steps[None]:
        """Pass the index rows of these buckets, or of the read's first one, to `confirm`. Raises ChangedCollection."""
        buckets = buckets or self.buckets[:1]
        keys = index_row_keys([self.collection.roots[bucket] for bucket in buckets])
        rows = yield requests.read_rows(keys)
        for bucket, key in zip(buckets, keys, strict=True):
            yield from self.confirm(bucket, rows[key])

    def check_page(self, bucket: int) -> Steps[None]:
        """After a page was read without the bucket's index row, check that row. Raises ChangedCollection.

        Inside `checked_once`, if the collection was already confirmed, the check is deferred to the end of that call.
        """
        if self._unchecked is None or not self.is_confirmed:
            yield from self.check([bucket])
        else:
            self._unchecked.add(bucket)

    def checked_once[T](self, steps: Steps[T]) -> Steps[T]:
        """Run steps that only read, and check all of their pages once at the end.

        Until that check, a page can lack documents because of a concurrent drop. So the steps must have no other
        effect.
        """
        unchecked = self._unchecked = set()
        try:
            result = yield from steps
        except DocumentError:
            if unchecked:
                yield from self.check(sorted(unchecked))
            raise
        finally:
            self._unchecked = None
        if unchecked:
            yield from self.check(sorted(unchecked))
        return result

    def confirm_absence(self, buckets: Sequence[int]) -> Steps[None]:
        """Make sure that a document is not missing because of a drop. Raises ChangedCollection.

        With bucket roots, the index row can come from another shard, which may have replied before the drop. So it is
        read again.
        """
        if self.collection.has_roots:
            yield from self.check(buckets)

    def documents(self) -> Steps[int]:
        """Read the stored counts, and return the number of documents. The counts need not show one moment."""
        rows = yield requests.read_rows([self.collection.roots[bucket] + COUNT for bucket in self.buckets])
        return self.collection.earlier_count + sum(int(row.value) for row in rows.values() if row is not None)

    def gone(self) -> DocumentError:
        """Build the error for a read whose collection or index was dropped after it had returned results."""
        names = " or ".join(index.name for index in self.indexes)
        index = f", or its index {names} was dropped" if names else ""
        what = f"the collection {self.collection.namespace} was dropped, renamed or replaced{index}"
        return DocumentError(f"{what}, while the query was read; repeat the query", Code.QueryPlanKilled)


def read_checked[T](
    catalogue: Catalogue, namespace: Namespace, read: Callable[[OpenCollection], Steps[T]], nothing: T
) -> Steps[T]:
    """Run `read` on the cached collection, and repeat it if that turns out to be out of date.

    Neither a result nor a DocumentError is passed on before the collection is confirmed. If there is no collection, the
    result is `nothing`.
    """
    for _ in attempts():
        collection = yield from catalogue.find(namespace)
        if collection is None:
            break
        try:
            try:
                return (yield from _confirmed(OpenCollection(collection, catalogue), read, catalogue.tenancy))
            except NeedsOtherPlan as need:
                preparation = need.preparation
            if preparation is not None:
                yield from preparation
        except ChangedCollection, NoSuchTable:
            catalogue.forget(namespace)
    return nothing


def _confirmed[T](opened: OpenCollection, read: Callable[[OpenCollection], Steps[T]], tenancy: Tenancy) -> Steps[T]:
    try:
        result = yield from read(opened)
    except DocumentError:
        if not opened.is_confirmed:
            yield from opened.check()
        raise
    if not opened.is_confirmed:
        yield from opened.check()
    if tenancy.tenant is not None:
        tenancy.confirm(opened.collection)
    return result


def read_on[T](opened: OpenCollection, steps: Steps[T]) -> Steps[T]:
    """Continue a read whose first results were returned. Raises DocumentError if its collection or index is gone."""
    try:
        return (yield from steps)
    except MovedDocument:
        what = f"a document of {opened.collection.namespace} has got another shard key while the query was read"
        raise DocumentError(f"{what}; repeat the query", Code.QueryPlanKilled) from None
    except ChangedCollection, NoSuchTable:
        raise opened.gone() from None
