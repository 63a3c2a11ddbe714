"""Lets one client at a time work on an index build, and shows its progress to all others.

The lease is a row with a TTL, so another client takes over from a builder that has stopped. It only saves work: each
commit of a build has conditions of its own, so two builders at once do no harm.
"""

from contextlib import suppress
from typing import Final, NamedTuple, cast

from zkv.core.access.rules import Right
from zkv.core.client.steps import Pause
from zkv.core.shard.atomic_batch import PutWithTtl
from zkv.core.shard.commands import Delete
from zkv.documents.store.catalogue.access_rights import Authority
from zkv.documents.store.catalogue.catalogue import read_rows, rows_with_prefix
from zkv.documents.store.catalogue.state import StoreState
from zkv.documents.store.layout import limits, requests
from zkv.documents.store.layout.bson_codec import Document, decode, encode
from zkv.documents.store.layout.collection import Collection, Namespace
from zkv.documents.store.layout.keys import CATALOGUE_LEASES, index_number_bytes
from zkv.documents.store.layout.requests import Steps
from zkv.documents.store.sources.dropped_collection_checks import OpenCollection
from zkv.errors import ZkvError

_FIRST_PAUSE_S: Final = 0.01  # between two reads of a waiting client; it doubles each time
_PAUSE_S_MAX: Final = 0.5
_RENEWALS: Final = 5  # within the time of one lease


class OtherBuilder(Exception):
    """Another client has the lease of the build."""


class BuildProgress(NamedTuple):
    """The value of a lease. `done` is the work of the present builder. A document counts once for each index."""

    database: str
    collection: str
    indexes: list[Document]
    done: int
    total: int


class BuildLease:
    """One client's access to the lease of a build. The builder adds the documents that it has indexed to `done`."""

    def __init__(self, state: StoreState, collection: Collection, build: int) -> None:
        self.done = 0
        self._state = state
        self._build = build
        self._key = CATALOGUE_LEASES + collection.id + index_number_bytes(build)
        self._version = 0  # of the row that this client has written; 0 without the lease
        self._renewed_ms = 0

    def hold(self, collection: Collection) -> Steps[None]:
        """Take the lease, or renew it if that is due. Raises OtherBuilder. A transaction needs no lease."""
        now_ms = self._state.environment().now_ms
        is_fresh = self._version and abs(now_ms - self._renewed_ms) < limits.BUILD_LEASE_MS // _RENEWALS
        if is_fresh or self._state.is_in_transaction:
            return
        indexes = [index.listed for index in collection.indexes if index.build == self._build]
        total = max(self.done, len(indexes) * (yield from OpenCollection(collection).documents()))
        value = encode(BuildProgress(*collection.namespace, indexes, self.done, total)._asdict())
        for version in dict.fromkeys((self._version, 0)):  # this client's row may have expired
            put = PutWithTtl(self._key, value, limits.BUILD_LEASE_MS, version)
            outcome: requests.Outcome = yield requests.write([put])
            if outcome.failed is None:
                self._version, self._renewed_ms = cast(int, outcome.results[0]), now_ms
                return
        self._version = 0
        raise OtherBuilder

    def is_held(self) -> Steps[bool]:
        """Whether any client has the lease."""
        return (yield from read_rows([self._key]))[self._key] is not None

    def wait(self) -> Steps[None]:
        """Wait until the lease is released or has expired."""
        assert not self._version, "a builder would wait for itself"
        pause_s = _FIRST_PAUSE_S
        while (yield from self.is_held()):
            yield Pause(pause_s)
            pause_s = min(2 * pause_s, _PAUSE_S_MAX)

    def release(self) -> Steps[None]:
        """Delete the lease if this client still has it. An error is ignored, because the row expires anyway."""
        version, self._version = self._version, 0
        if version:
            with suppress(ZkvError):
                yield requests.write([Delete(self._key, version)])


def running_builds(authority: Authority) -> Steps[list[BuildProgress]]:
    """List the builds that any client works on, in the collections that `authority` may read."""
    rows = yield from rows_with_prefix(CATALOGUE_LEASES)
    # The leases of temporary collections are empty, and so are those of builders before release 0.5.0.
    found = [BuildProgress(**decode(value)) for _, _, value in rows if value]
    return [one for one in found if authority.may(Right.READ, Namespace(one.database, one.collection))]
