"""The cache of collections of a transaction or a snapshot, which can see other collections than its client."""

from collections.abc import Callable

from zkv.documents.store.layout.collection import Collection, Namespace


class InheritedCollections:
    """Takes each collection from the client's cache at its first use, so that its own cost follows its use.

    It has the methods of a dict that a catalogue needs. No change reaches the client's cache.
    """

    __slots__ = ("_inherit", "_own")

    def __init__(self, inherit: Callable[[Namespace], Collection | None]) -> None:
        self._inherit = inherit
        self._own: dict[Namespace, Collection | None] = {}

    def get(self, namespace: Namespace) -> Collection | None:
        """Return the cached collection, or None."""
        if namespace not in self._own:
            self._own[namespace] = self._inherit(namespace)
        return self._own[namespace]

    def __setitem__(self, namespace: Namespace, collection: Collection) -> None:
        self._own[namespace] = collection

    def pop(self, namespace: Namespace, default: None) -> None:
        """Forget a collection, and do not inherit it again."""
        self._own[namespace] = None

    def clear(self) -> None:
        """Forget all collections, and inherit no more."""
        self._own.clear()
        self._inherit = lambda namespace: None

    def values(self) -> list[Collection]:
        """The collections that were used and not forgotten."""
        return [one for one in self._own.values() if one is not None]
