"""The table in which a standby keeps its state, and the segment of a point before it applies that point.

So a promotion needs neither the location nor the process that has begun to apply the point.
"""

from collections.abc import Iterator
from contextlib import suppress
from io import BufferedReader, RawIOBase
from secrets import randbits
from typing import BinaryIO, Final

import msgspec
from msgspec.structs import replace

import zkv
from zkv.backup.format import ArchivedAccess, ArchivedTable, Header, HeaderWithQuotas
from zkv.backup.points.segment import Point
from zkv.core.client import admin
from zkv.core.client import operations as ops
from zkv.core.message import Message
from zkv.core.protocol.quotas import Quota
from zkv.core.staged_names import staged
from zkv.errors import NoSuchTable, TableExists
from zkv.ids import TableId

TABLE: Final = "zkv-standby.journal"
_STATE: Final = b"state"
_CHUNK_BYTES: Final = 512 * 1024

Clocks = dict[str, list[tuple[bytes, int]]]  # by table: the reading of each shard clock, from a partition key on


class Copy(Message, frozen=True, gc=False):
    """A point without its rows. `tables` is in the order of `point.tables`. `access` None: users are not followed."""

    point: Point
    newest: int
    tables: tuple[ArchivedTable, ...]
    quotas: tuple[Quota, ...]
    access: ArchivedAccess | None


class Applying(Message, tag=1, frozen=True, gc=False):
    """The journal has the segment of `copy` in so many `chunks`. The tables can have a part of it."""

    copy: Copy
    chunks: int
    clocks: Clocks


class Reloading(Message, tag=2, frozen=True, gc=False):
    """Staged tables get the rows of `copy`. It has replaced the last point once none of its tables has an `old` id."""

    copy: Copy
    old: tuple[TableId, ...]


class State(Message, frozen=True, gc=False):
    """The last whole point or None, and the point that has been begun since. `users`: whether users are followed."""

    users: bool = True
    whole: Copy | None = None
    begun: Applying | Reloading | None = None


def is_followed(table: str) -> bool:
    """Whether a standby has this table of its source. A source that was a standby can still have a journal."""
    return table != TABLE and not staged(table)


def copy_of(point: Point, header: Header, *, users: bool) -> Copy:
    """Describe a point with only the tables that a standby follows."""
    places = [place for place, table in enumerate(header.tables) if is_followed(table.name)]
    has_users = users and (header.origin.has_users or header.access != ArchivedAccess())
    return Copy(
        replace(point, tables=tuple([point.tables[place] for place in places])),
        header.newest,
        tuple([header.tables[place] for place in places]),
        header.quotas if isinstance(header, HeaderWithQuotas) else (),
        header.access if has_users else None,
    )


class Journal:
    """Reads and writes the journal through a client that acts as the follower. The methods raise ZkvError."""

    def __init__(self, client: zkv.Client) -> None:
        self._client = client

    def create(self) -> None:
        """Create the table, unless it exists."""
        with suppress(TableExists):
            self._client.ask(admin.create_table(TABLE, randbits(62), partitioner="range")).result()

    def state(self) -> State:
        """Return the stored state."""
        stored = None
        with suppress(NoSuchTable):
            stored = self._client.get(_STATE, table=TABLE)
        return State() if stored is None else msgspec.msgpack.decode(stored, type=State)

    def save(self, state: State) -> None:
        """Store the state in one write."""
        self._client.put(_STATE, msgspec.msgpack.encode(state), table=TABLE)

    def store(self, segment: BinaryIO) -> int:
        """Copy a segment into the journal, and return its number of chunks. Can also raise what `segment` raises."""
        chunks = 0
        while data := segment.read(_CHUNK_BYTES):
            self._client.ask(ops.put(_key(chunks), data, table=TABLE)).result()
            chunks += 1
        return chunks

    def segment(self, chunks: int) -> BinaryIO:
        """Open the stored segment."""
        return BufferedReader(_Chunks(self._client.get(_key(number), table=TABLE) for number in range(chunks)))

    def clear(self) -> None:
        """Delete the chunks of all segments."""
        self._client.delete_range(end=_STATE, table=TABLE)


def _key(number: int) -> bytes:
    return b"chunk%012d" % number


class _Chunks(RawIOBase):
    def __init__(self, chunks: Iterator[bytes | None]) -> None:
        self._chunks = chunks
        self._rest = memoryview(b"")

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: memoryview) -> int:  # type: ignore[override]  # BufferedReader passes only this kind
        self._rest = self._rest or memoryview(next(self._chunks, None) or b"")
        size = min(len(buffer), len(self._rest))
        buffer[:size], self._rest = self._rest[:size], self._rest[size:]
        return size
