"""The interface through which the engine reads and writes rows. `cluster.cluster_rows` implements it."""

from collections.abc import Container, Mapping, Sequence
from typing import Final, NamedTuple, Protocol

from zkv.core.client.key_tallies import Tally
from zkv.core.client.transactions.reservation import Reservation
from zkv.core.protocol.quotas import Quota, WhenFull
from zkv.core.shard.atomic_batch import AtomicOperation
from zkv.core.shard.key_counts import KeyCounts
from zkv.core.shard.large_values.messages import LargeValue, StoredValue
from zkv.gateway.redis.model.key_names import Names
from zkv.gateway.redis.model.keyspace_event_setting import EventSetting
from zkv.gateway.redis.model.large_content import LargeContent
from zkv.gateway.redis.model.row_addresses import PagesOfKey as PagesOfKey
from zkv.gateway.redis.model.row_addresses import RowAddress as RowAddress
from zkv.gateway.redis.model.scan_places import Places

Placed = tuple[int, AtomicOperation]  # number of the database, operation


class StoredRow(NamedTuple):
    """A row as it was read. The cluster never gives a row the same version twice.

    `large`: the header of a large string or page. Then `value` has only the first bytes of the row.
    """

    value: bytes
    version: int
    large: LargeValue | None = None


RowsByAddress = Mapping[RowAddress, StoredRow | None]  # None: there is no such row
Versions = Mapping[RowAddress, int]  # 0: there is no such row
ANY_STRING: Final = -1  # in place of a version that a commit requires: the row is that of a string, and is not large
STRING_OR_ABSENT: Final = -2  # as ANY_STRING, or there is no row; the commit must delete the row
WAS_ABSENT: Final = -1  # in place of the new version of such a deletion: there was no row


class Loaded(NamedTuple):
    """The result of a load. `is_one_moment`: all rows were like this at the same time. `size`: bytes."""

    rows: RowsByAddress
    is_one_moment: bool
    size: int = 0


class Rows(Protocol):
    """The tables with the rows of all databases. The methods raise ZkvError."""

    @property
    def events(self) -> EventSetting:
        """Which keyspace events the commits must store."""

    @property
    def large(self) -> LargeContent:
        """The interface that reads and uploads the content of large strings."""

    @property
    def places(self) -> Places:
        """What this gateway remembers of the cursors of SCAN."""

    async def load(self, addresses: Sequence[RowAddress]) -> Loaded:
        """Read rows. Raises RedisError if they are larger than what one execution may read."""

    async def load_cached(self, addresses: Sequence[RowAddress]) -> Loaded:
        """Read rows for commands that write nothing. Unlike `load`, it can use the read cache."""

    async def load_keys(self, addresses: Sequence[RowAddress]) -> Loaded:
        """Read rows for their version, type and expiry time. Unlike `load`, it can omit the content of strings."""

    async def snapshot(self, addresses: Sequence[RowAddress]) -> RowsByAddress | None:
        """Read metadata rows and all their pages at one moment. Returns None if the caller must try again."""

    async def hold(self, versions: Versions) -> bool:
        """Whether rows that were loaded before all had these versions at one moment of this call.

        Raises TooLarge or NotPossible if more of them are absent than a transaction can check.
        """

    async def reserve(
        self, reservation: Reservation, rows: Sequence[RowAddress], written: Container[RowAddress]
    ) -> Loaded | None:
        """Delay other writes of these rows until the commit or `release`. The `written` rows are held exclusively.

        Returns the rows if the replies had them all. It raises no error.
        """

    def renew(self, reservation: Reservation) -> None:
        """Renew a reservation in the background."""

    def release(self, reservation: Reservation) -> None:
        """End a reservation in the background."""

    async def commit(
        self,
        required: Versions,
        writes: Sequence[Placed],
        flushed: Sequence[int] = (),
        in_parts: bool = False,
        reservation: Reservation | None = None,
    ) -> Sequence[int] | None:
        """Empty the `flushed` databases and apply `writes` atomically, if the rows have the `required` versions.

        Returns the new version of each write, or 0 where it is unknown. Returns None after a conflict, and then nothing
        was written. Raises TooLarge above the limits of one batch; with `in_parts`, above those of a transaction.
        """

    async def delete(self, versions: Versions) -> None:
        """Delete each of these rows that still has its version."""

    def sweep_at(self, pages: Mapping[PagesOfKey, int]) -> None:
        """Tell the sweeper when (in ms) to visit each value, which will then probably have rows or fields to delete."""

    async def wait(self, address: RowAddress, version: int, timeout_s: float) -> bool:
        """Return True when the row has another version, or False after the timeout."""

    async def metadata_rows(
        self, database: int, start: bytes, end: bytes, limit: int, *, reverse: bool = False, enough: int = 0
    ) -> tuple[list[tuple[bytes, bytes]], bytes | None]:
        """Read at most `limit` metadata rows from the start of a range, each with at least its type and expiry time.

        With `enough`, the read can end at the first row of a new hash slot after that many rows. The second result is
        the row key at which the range continues, also if no row was found. It is None at the end of the range.
        """

    async def selected_rows(self, database: int, start: bytes, end: bytes, part: bytes, limit: int) -> Tally:
        """Pass some rows from the start of a range, and return up to `limit` metadata rows whose keys contain `part`.

        The result shows one moment, and can have other metadata rows too.
        """

    async def names(self, database: int, names: Names) -> list[tuple[bytes, str]]:
        """Return (name, type) of keys at one moment. The result has all keys of `names`, and perhaps others."""

    async def count(self, database: int) -> int:
        """Count the keys. A small database is read at one moment, and a large one uses `key_counts`."""

    async def large_count(self, database: int) -> int | None:
        """Return the number of keys from `key_counts` if the database is large, and otherwise None."""

    async def databases(self) -> Sequence[int]:
        """The databases that have a table in the gateway's shard map."""

    async def key_counts(self, database: int) -> KeyCounts:
        """Return the counts of a database's keys that the leaders of its shards keep, added up."""

    async def flush(self, databases: Sequence[int]) -> None:
        """Delete all keys of these databases, however many they have."""

    async def quotas(self, timeout_s: float) -> Sequence[tuple[Quota, int]]:
        """The quotas of all tables, each with the bytes of its table."""

    async def set_quotas(self, max_bytes: int | None, when_full: WhenFull | None, label: str) -> None:
        """Change the quota of each database. An argument that is None leaves its part of the quota unchanged."""


def stored_row(value: StoredValue, version: int) -> StoredRow:
    """Make a StoredRow from a value as the client returns it, which can be the header of a large value."""
    return StoredRow(value.first, version, value) if isinstance(value, LargeValue) else StoredRow(value, version)


def version_of(row: StoredRow | None) -> int:
    """Return the version of a row, or 0 for None, which as a condition requires that the row is absent."""
    return 0 if row is None else row.version
