"""The context that each operation gets, divided by what a client, a transaction and a command own.

Invariant: all caches are hints. No result depends on their being current.
"""

from collections import deque
from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from zkv.core.client.transactions.hot_rows import HotRows
from zkv.core.shard.atomic_batch import CheckRange
from zkv.documents.collation import Collation
from zkv.documents.environment import Environment
from zkv.documents.errors import WriteConflict
from zkv.documents.spilling.temporary_files import Disk
from zkv.documents.store.caches.eviction import trim
from zkv.documents.store.caches.known_declarations import KnownDeclarations
from zkv.documents.store.caches.plan_cache import RecentPlans
from zkv.documents.store.caches.recent_documents import LargeReads, RecentConflicts, RecentDocuments, RecentEntries
from zkv.documents.store.caches.recent_duplicates import RecentDuplicates
from zkv.documents.store.caches.sample_segments import RecentSegments
from zkv.documents.store.caches.snapshot_permits import SnapshotPermits
from zkv.documents.store.catalogue.catalogue import Catalogue
from zkv.documents.store.catalogue.forms import Form
from zkv.documents.store.catalogue.index_usage import Reads
from zkv.documents.store.catalogue.placements import KnownPlacements
from zkv.documents.store.catalogue.tenancy import joined_namespace
from zkv.documents.store.catalogue.time_of_day import EnvironmentTime, TimeOfDay
from zkv.documents.store.catalogue.validators import WriteCheck
from zkv.documents.store.changes.journal import Journal
from zkv.documents.store.layout import limits
from zkv.documents.store.layout.collection import Collection, Index, Namespace
from zkv.documents.store.layout.keys import name_key
from zkv.documents.store.layout.parallel import RunAll
from zkv.documents.store.layout.retryable_writes import Sessions
from zkv.documents.store.overlay import Overlay

if TYPE_CHECKING:
    from zkv.documents.store.copies.pool import Copies

_DROPPED_PREFIXES_MAX: Final = 1_024  # all indexes of a sharded collection


class ClientState:
    """What one client keeps between operations, and shares with all its commands and transactions."""

    def __init__(self, copies: "Copies | None" = None) -> None:
        self.copies = copies
        self.sessions = Sessions()
        self.plans = RecentPlans()
        self.declarations: dict[Namespace, KnownDeclarations] = {}
        self.placements = KnownPlacements()
        self.segments = RecentSegments()
        self.large_reads = LargeReads()
        self.duplicates = RecentDuplicates()
        self.hot_rows = HotRows()
        self.snapshot_permits = SnapshotPermits()
        self.garbage: deque[bytes] = deque(maxlen=_DROPPED_PREFIXES_MAX)  # the latest prefixes that it has dropped


class RecentRows(NamedTuple):
    """The caches and queues of single rows. A transaction has its own, because it sees other rows than its client."""

    documents: RecentDocuments
    entries: RecentEntries
    conflicts: RecentConflicts
    queues: dict[tuple[object, ...], list[Any]]  # the writers of each document, query or capped collection

    @staticmethod
    def empty() -> "RecentRows":
        """Return new caches and queues."""
        return RecentRows(RecentDocuments(), RecentEntries(), RecentConflicts(), {})


class TransactionState(NamedTuple):
    """What one attempt of a transaction owns. Its writes are buffered until a commit, which also checks all reads."""

    overlay: Overlay  # the rows that it has read and written
    journal: Journal
    outside: "StoreState"  # the state that has begun it, for work that is no part of the transaction


class StoreState(NamedTuple):
    """The context of one command. It owns the options, and shares `client`, `rows` and `transaction` with others.

    - `catalogue`: finds collections with the rights and the tenant of the command.
    - `environment`: returns the time, the source of randomness and the disk.
    - `run_all`: runs several operations, at once if the caller can send requests together.
    - `validates`: the validator of a collection can refuse documents. A WriteCheck applies in addition to it.
    - `collation`: the collation of the command, if it has one.
    - `is_on_snapshot`: a DocumentSnapshot answers all requests.
    """

    catalogue: Catalogue
    environment: Callable[[], Environment]
    run_all: RunAll
    client: ClientState
    rows: RecentRows
    transaction: TransactionState | None = None
    given_time: TimeOfDay | None = None  # in place of that of the environment
    hides_expired: bool = False  # by `time`: see `expiry`
    awaited_ttls: Callable[[Collection], Sequence[Index]] | None = None  # declared, but not built yet
    declared_text: Callable[[Namespace], Mapping[str, Any]] | None = None  # see `DocumentStore.searching`
    validates: bool | WriteCheck = True
    collation: Collation | None = None
    is_on_snapshot: bool = False
    reads: Reads | None = None  # gets what the queries of the command read
    builds_within_call: bool = False  # see `index_builds.build_leases.within_call`
    given_disk: Disk | None = None  # in place of that of the environment
    allows_disk: bool = True
    fills_timestamps: bool = True  # an insert or a replacement stores the time in place of Timestamp(0, 0)
    counting_nulls: frozenset[str] = frozenset()  # see `DocumentStore.checking`
    form: Form | None = None  # in which filters, sorts and updates see the documents
    database_of: Callable[[str], str] | None = None  # see `DocumentStore.joining`

    def joined(self, database: str, name: str) -> Namespace:
        """The collection that a stage means by this name, in a pipeline on this database. Raises DocumentError."""
        return joined_namespace(database, name, self.database_of)

    def known_declarations(self, collection: Collection) -> KnownDeclarations:
        """Return what this client knows. It starts anew after a drop, a rename, a restore, or a drop of all indexes."""
        known = self.client.declarations.get(collection.namespace)
        if known is None or not known.holds_for(collection):
            known = self.client.declarations[collection.namespace] = KnownDeclarations(collection)
            trim(self.client.declarations, limits.CACHED_COLLECTIONS)
        return known

    def has_named(self, namespace: Namespace) -> bool:
        """Whether this is a transaction that has written the row of this name, as the creation of a collection does."""
        key, transaction = name_key(*namespace), self.transaction
        return transaction is not None and transaction.overlay.has_written_in(CheckRange(key, key + b"\0", 0, 0))

    @property
    def is_at_one_moment(self) -> bool:
        """Whether the operation runs in a transaction or on a snapshot, so that its reads already show one moment."""
        return self.transaction is not None or self.is_on_snapshot

    @property
    def time(self) -> TimeOfDay:
        """The time by which documents expire."""
        return self.given_time or EnvironmentTime(self.environment)

    @property
    def disk(self) -> Disk | None:
        """Creates the temporary files of sorts, `$group` and joins. It is None if the command forbids them."""
        return self.required_disk if self.allows_disk else None

    @property
    def required_disk(self) -> Disk:
        """Creates the temporary files of `$out` and `$merge`, which ignore `allowDiskUse`."""
        return self.given_disk or self.environment().disk


def attempts() -> Iterator[int]:
    """Yield the number of each attempt for a retry loop, and raise WriteConflict after ATTEMPTS_MAX attempts."""
    yield from range(limits.ATTEMPTS_MAX)
    raise WriteConflict("other writes of the same documents interfered too often")
