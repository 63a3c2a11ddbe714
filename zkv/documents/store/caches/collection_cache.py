"""The caches of collections of a client, and of a transaction or snapshot, which can see other collections."""

from collections.abc import Mapping

from zkv.documents.store.caches.eviction import trim
from zkv.documents.store.layout import limits
from zkv.documents.store.layout.collection import Collection, Namespace


class CollectionCache(dict[Namespace, Collection | None]):
    """The collections that a client has read last. `cache[namespace]` is None for any other name."""

    __slots__ = ()

    def __missing__(self, namespace: Namespace) -> Collection | None:
        return None

    def remember(self, collection: Collection) -> None:
        """Cache a collection, and drop the oldest one if the cache is full."""
        self[collection.namespace] = collection
        trim(self, limits.CACHED_COLLECTIONS)

    def forget(self, namespace: Namespace) -> None:
        """Remove a collection."""
        self.pop(namespace, None)

    def forget_all(self) -> None:
        """Remove all collections."""
        self.clear()


class InheritedCache(CollectionCache):
    """Takes each collection from the client's cache at its first use, so that its cost does not grow with that cache.

    No change reaches the client's cache, and a forgotten collection is not inherited again.
    """

    __slots__ = ("_of_client",)

    def __init__(self, of_client: Mapping[Namespace, Collection | None]) -> None:
        self._of_client = of_client

    def __missing__(self, namespace: Namespace) -> Collection | None:
        return self.setdefault(namespace, self._of_client[namespace])

    def remember(self, collection: Collection) -> None:
        self[collection.namespace] = collection

    def forget(self, namespace: Namespace) -> None:
        self[namespace] = None

    def forget_all(self) -> None:
        self.clear()
        self._of_client = CollectionCache()
