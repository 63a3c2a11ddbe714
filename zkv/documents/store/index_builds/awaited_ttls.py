"""Lets a declared TTL index count for its own handle before it is built, since no ordinary read builds it."""

from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import NamedTuple

from zkv.documents.errors import DocumentError
from zkv.documents.store.caches.known_declarations import Status
from zkv.documents.store.catalogue.due_records import is_ttl
from zkv.documents.store.catalogue.state import StoreState
from zkv.documents.store.index_builds.declarations import Declarations, Specs
from zkv.documents.store.layout.collection import Collection, Index
from zkv.errors import CodecError


class DeclaredTtls(NamedTuple):
    """The `specs` of the indexes of a handle that declares a TTL index. `name` is that of its collection."""

    name: str
    specs: Callable[[], Specs]

    def awaited(self, state: StoreState, collection: Collection) -> Sequence[Index]:
        """Return the TTL indexes that the next write would build. A declaration that is invalid has none."""
        with suppress(CodecError, DocumentError):
            own = self.specs() if collection.namespace.collection == self.name else ()
            specs = [spec for spec in own if spec.get("expireAfterSeconds") is not None]
            if not {spec["name"] for spec in specs} <= {index.name for index in collection.ready_indexes}:
                found = Declarations(state, collection.namespace, specs, None, is_strict=False).compare(collection)
                return [one.definition for one in found if one.status is Status.MISSING and is_ttl(one.definition)]
        return ()
