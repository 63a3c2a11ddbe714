"""Lets a declared TTL index count for its own handle before it is built, since no ordinary read builds it."""

from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import Final, NamedTuple

from zkv.documents.errors import DocumentError
from zkv.documents.store.caches.known_declarations import Status
from zkv.documents.store.catalogue.due_records import is_ttl
from zkv.documents.store.catalogue.state import StoreState
from zkv.documents.store.index_builds.declarations import Declarations, Specs
from zkv.documents.store.layout.collection import Collection, Index
from zkv.errors import CodecError

_SECONDS: Final = "expireAfterSeconds"
_AWAITED: Final = (Status.MISSING, Status.DIFFERENT)


class DeclaredTtls(NamedTuple):
    """The `specs` of the indexes of a handle that declares a TTL index. `name` is that of its collection."""

    name: str
    specs: Callable[[], Specs]

    def awaited(self, state: StoreState, collection: Collection) -> Sequence[Index]:
        """Return the TTL indexes that a write or a migration has yet to build. An invalid declaration has none."""
        with suppress(CodecError, DocumentError):
            own = self.specs() if collection.namespace.collection == self.name else ()
            specs = [spec for spec in own if spec.get(_SECONDS) is not None]
            ready = {index.name: index.options.get(_SECONDS) for index in collection.ready_indexes}
            if any(ready.get(spec["name"]) != spec[_SECONDS] for spec in specs):
                found = Declarations(state, collection.namespace, specs, None, is_strict=False).compare(collection)
                return [one.definition for one in found if one.status in _AWAITED and is_ttl(one.definition)]
        return ()
