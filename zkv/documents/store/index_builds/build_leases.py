"""Lets one client at a time work on an index build, and shows its progress to all others in the value of its lease."""

from typing import NamedTuple

from zkv.core.access.rules import Right
from zkv.documents.errors import Code, DocumentError
from zkv.documents.store.catalogue.access_rights import Authority
from zkv.documents.store.catalogue.catalogue import rows_with_prefix
from zkv.documents.store.catalogue.leases import Lease
from zkv.documents.store.catalogue.state import StoreState
from zkv.documents.store.layout import limits
from zkv.documents.store.layout.bson_codec import Document, decode, encode
from zkv.documents.store.layout.collection import Collection, Namespace
from zkv.documents.store.layout.keys import CATALOGUE_LEASES, index_number_bytes
from zkv.documents.store.layout.requests import Steps
from zkv.documents.store.sources.dropped_collection_checks import OpenCollection

# After so many documents, a read or write begins no further page of a build. A limit in time would refuse a distant
# client what a near one may do.
CALL_BUILD_DOCUMENTS = 50_000


class OtherBuilder(Exception):
    """Another client has the lease of the build."""


class LongBuild(DocumentError):
    """A build has more documents than a read or write may wait for."""

    def __init__(self, namespace: Namespace) -> None:
        what = f"this call needs an index of {namespace} whose build takes too long for it; run `zkv migrate`"
        super().__init__(what, Code.CannotCreateIndex)


def within_call(state: StoreState) -> StoreState:
    """Return the state for builds that are part of a read or write. They raise LongBuild, and keep their progress."""
    return state._replace(builds_within_call=True)


class BuildProgress(NamedTuple):
    """The value of a lease. `done` is the work of the present builder. A document counts once for each index."""

    database: str
    collection: str
    indexes: list[Document]
    done: int
    total: int


class BuildLease(Lease):
    """The lease of a build. The builder adds the documents that it has indexed to `done`."""

    def __init__(self, state: StoreState, collection: Collection, build: int) -> None:
        super().__init__(state, collection.id + index_number_bytes(build), limits.BUILD_LEASE_MS)
        self.done = 0
        self._build = build
        self._namespace = collection.namespace

    def hold(self, collection: Collection) -> Steps[None]:
        """Take or renew the lease with the present progress, if that is due. Raises OtherBuilder or LongBuild."""
        if self._is_long(self.done) and self._state.transaction is None:
            yield from self.release()
            raise LongBuild(self._namespace)
        if not self.is_due:
            return
        indexes = [index.listed for index in collection.indexes if index.build == self._build]
        total = max(self.done, len(indexes) * (yield from OpenCollection(collection).documents()))
        progress = BuildProgress(*collection.namespace, indexes, self.done, total)
        if not (yield from self.take(encode(progress._asdict()))):
            raise LongBuild(self._namespace) if self._is_long(total) else OtherBuilder

    def _is_long(self, documents: int) -> bool:
        return self._state.builds_within_call and documents >= CALL_BUILD_DOCUMENTS


def running_builds(authority: Authority) -> Steps[list[BuildProgress]]:
    """List the builds that any client works on, in the collections that `authority` may read."""
    rows = yield from rows_with_prefix(CATALOGUE_LEASES)
    # The leases of temporary collections are empty, and so are old leases of builds.
    found = [BuildProgress(**decode(value)) for _, _, value in rows if value]
    return [one for one in found if authority.may(Right.READ, Namespace(one.database, one.collection))]
