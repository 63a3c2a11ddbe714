"""The one place where reads check the cached collection that they began with.

A read shows the index row of each page to its OpenCollection, with the page or after it. The first row must have the
cached version, or the read begins again. Later ones may differ, as long as the collection and the index that is read
exist: their rows are deleted only after a drop. So pages that the caller gets at once need one check, at the end.
"""

from collections.abc import Callable, Sequence
from typing import TypeVar

from zkv.core.shard.key_layout import Row
from zkv.documents.errors import Code, DocumentError
from zkv.documents.store.catalogue.catalogue import Catalogue, is_current
from zkv.documents.store.catalogue.state import attempts
from zkv.documents.store.layout import requests
from zkv.documents.store.layout.collection import Collection, Index, Namespace, index_row_keys
from zkv.documents.store.layout.keys import COUNT
from zkv.documents.store.layout.requests import Steps
from zkv.errors import NoSuchTable

T = TypeVar("T")


class ChangedCollection(Exception):
    """Another client has changed the indexes or dropped the collection."""


class OpenCollection:
    """A collection that is being read. `indexes`: those that the read needs. Without a `catalogue`, nothing may change.

    `is_confirmed`: the collection was current at some moment of the read. `is_in_key_order`: the read is cheaper if it
    takes one bucket after the other. `keys_examined`: the index entries that were read. `passed`: the documents that a
    source has read and not returned. `needs_moment`: False if a source finds that its pages need not show one moment.
    """

    __slots__ = (
        "_catalogue",
        "_unchecked",
        "collection",
        "indexes",
        "is_confirmed",
        "is_in_key_order",
        "keys_examined",
        "needs_moment",
        "passed",
    )

    def __init__(self, collection: Collection, catalogue: Catalogue | None = None) -> None:
        self.collection = collection
        self.indexes: Sequence[Index] = ()
        self.keys_examined = self.passed = 0
        self.is_confirmed = False
        self.needs_moment = True
        self.is_in_key_order = False
        self._catalogue = catalogue
        self._unchecked: set[int] | None = None  # within `checked_once`: the buckets of pages that wait for their check

    def confirm(self, bucket: int, row: Row | None) -> Steps[None]:
        """Raise ChangedCollection unless what was read up to this index row is valid."""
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
            raise ChangedCollection
        self.collection = found

    def check(self, buckets: Sequence[int] = (0,)) -> Steps[None]:
        """Read index rows, and see `confirm`."""
        keys = index_row_keys([self.collection.roots[bucket] for bucket in buckets])
        rows = yield requests.read_rows(keys)
        for bucket, key in zip(buckets, keys, strict=True):
            yield from self.confirm(bucket, rows[key])

    def check_page(self, bucket: int) -> Steps[None]:
        """A page was read without its index row. See `check` and `checked_once`."""
        if self._unchecked is None or not self.is_confirmed:
            yield from self.check([bucket])
        else:
            self._unchecked.add(bucket)

    def checked_once(self, steps: Steps[T]) -> Steps[T]:
        """Do steps that only read, with one check of their pages at the end. Until then, pages can lack documents."""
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
        """A document is missing. The shard of its root may have replied first, before a drop that has deleted it."""
        if self.collection.has_roots:
            yield from self.check(buckets)

    def documents(self) -> Steps[int]:
        """About how many documents the collection has."""
        rows = yield requests.read_rows([prefix + COUNT for prefix in self.collection.roots])
        return self.collection.earlier_count + sum(int(row.value) for row in rows.values() if row is not None)

    def gone(self) -> DocumentError:
        """The error for a read that cannot go on."""
        names = " or ".join(index.name for index in self.indexes)
        index = f", or its index {names} was dropped" if names else ""
        what = f"the collection {self.collection.namespace} was dropped, renamed or replaced{index}"
        return DocumentError(f"{what}, while the query was read; repeat the query", Code.QueryPlanKilled)


def read_checked(
    catalogue: Catalogue, namespace: Namespace, read: Callable[[OpenCollection], Steps[T]], nothing: T
) -> Steps[T]:
    """Begin a read. Its result or DocumentError counts only if the collection was current; else it is repeated.

    Without a collection, the result is `nothing`.
    """
    for _ in attempts():
        collection = yield from catalogue.find(namespace)
        if collection is None:
            break
        try:
            return (yield from _confirmed(OpenCollection(collection, catalogue), read))
        except (ChangedCollection, NoSuchTable):
            catalogue.forget(namespace)
    return nothing


def _confirmed(opened: OpenCollection, read: Callable[[OpenCollection], Steps[T]]) -> Steps[T]:
    try:
        result = yield from read(opened)
    except DocumentError:
        if not opened.is_confirmed:
            yield from opened.check()
        raise
    if not opened.is_confirmed:
        yield from opened.check()
    return result


def read_on(opened: OpenCollection, steps: Steps[T]) -> Steps[T]:
    """Continue a read whose first results were returned. Raises DocumentError if its collection or index is gone."""
    try:
        return (yield from steps)
    except (ChangedCollection, NoSuchTable):
        raise opened.gone() from None
