"""The keys that the connections of a gateway track, and the changefeeds of their databases (rule 73)."""

import asyncio
from collections import OrderedDict
from collections.abc import AsyncIterator, Callable, Iterable
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from math import inf
from typing import Final, NamedTuple, Protocol

from zkv.errors import ZkvError
from zkv.gateway.background import keep_running
from zkv.gateway.redis.engine.tracking.changes import no_changes
from zkv.gateway.redis.model.row_store import RowAddress
from zkv.gateway.redis.protocol.time_slices import in_time_slices

# A source of changes. It yields an empty list once it is sure to get each later change of a database, and then the row
# keys and versions of changed metadata rows.
# It ends, or raises ZkvError, if it may miss a change.
Changes = Callable[[int], AsyncIterator[list[tuple[bytes, int]]]]

_RECENT_MAX: Final = 1_024  # a read during which more keys change is invalidated at once
_BEGIN_S: Final = 1.0  # reads wait so long for a new changefeed; until it begins, later reads are invalidated at once
_AGAIN_S: Final = 0.1  # until a lost changefeed with listeners begins again


class Reader(Protocol):
    """A connection that tracks keys."""

    def invalidate(self, address: RowAddress, version: float = inf) -> None:
        """Report that a tracked key has got this version. A changefeed can report a version that was read already."""

    def announce(self, address: RowAddress) -> None:
        """Report a changed row of a database to which the connection listens."""

    def invalidate_all(self) -> None:
        """Report that any tracked key can have changed."""


class _Change(NamedTuple):
    serial: int
    version: float


@dataclass(slots=True)
class _Feed:
    """The changefeed of one database, with the connections that depend on it."""

    task: "asyncio.Task[None]"
    patient_until_s: float
    since: float = inf  # the serial from which on it has each change
    has_begun: asyncio.Event = field(default_factory=asyncio.Event)
    readers: dict[Reader, None] = field(default_factory=dict)
    listeners: dict[Reader, None] = field(default_factory=dict)  # the readers that get all changes


class TrackedKeys:
    """Tells the connections of a gateway when a key changes that they track.

    A key is added only after its read has ended, so a change during the read must not be lost. For this, `serial`
    numbers all changes, and the most recent ones are remembered. `add` compares them with the serial at the start of
    the read. If in doubt, it invalidates the key.

    `feeds` has the changefeed of each database with tracked keys. It is empty while no connection tracks.
    """

    def __init__(self) -> None:
        self.changes: Changes = no_changes
        self.serial = 0
        self.feeds: dict[int, _Feed] = {}
        self._readers: dict[RowAddress, dict[Reader, None]] = {}
        self._recent = OrderedDict[RowAddress, _Change]()
        self._older = _Change(0, inf)  # stands for the changes of all other keys

    def follow(self, database: int, reader: Reader, delay_s: float = 0.0) -> _Feed:
        """Add a reader to the changefeed of a database, which is started if necessary, and return that feed."""
        if database not in self.feeds:
            task = keep_running("redis", partial(self._receive, database, delay_s))
            self.feeds[database] = _Feed(task, task.get_loop().time() + _BEGIN_S)
        self.feeds[database].readers[reader] = None
        return self.feeds[database]

    def listen(self, database: int, reader: Reader, delay_s: float = 0.0) -> None:
        """Announce all changes of a database to a reader. A changefeed that begins only later invalidates all keys."""
        self.follow(database, reader, delay_s).listeners[reader] = None

    async def await_feed(self, database: int, reader: Reader) -> None:
        """Follow the changes of a database, and wait a short time if its changefeed has not begun yet."""
        feed = self.follow(database, reader)
        if feed.since == inf:
            with suppress(TimeoutError):
                async with asyncio.timeout_at(feed.patient_until_s):
                    await feed.has_begun.wait()

    def add(self, address: RowAddress, reader: Reader, began: int) -> None:
        """Track a key for a reader. `began` is the value that `serial` had when the read of the key began.

        If the key may have changed since then, the reader gets an invalidation at once.
        """
        self._readers.setdefault(address, {})[reader] = None
        if self.follow(address.database, reader).since > began:
            reader.invalidate(address)
        elif (last := self._recent.get(address, self._older)).serial > began:
            reader.invalidate(address, last.version)

    def remove(self, address: RowAddress, reader: Reader) -> None:
        """Stop tracking a key for a reader."""
        del self._readers[address][reader]
        if not self._readers[address]:
            del self._readers[address]

    def leave(self, reader: Reader) -> None:
        """Remove a reader that has no tracked keys left, and end the changefeeds that have no other reader."""
        for feed in self.feeds.values():
            feed.readers.pop(reader, None)
            feed.listeners.pop(reader, None)
        self.lose([database for database, feed in self.feeds.items() if not feed.readers])

    def changed(self, addresses: Iterable[RowAddress], version: float = inf) -> None:
        """Record that these metadata rows have changed, and tell the readers that track them."""
        self.serial += 1
        for address in addresses:
            self._recent[address] = _Change(self.serial, version)
            self._recent.move_to_end(address)
            if len(self._recent) > _RECENT_MAX:
                self._older = _Change(self._recent.popitem(last=False)[1].serial, inf)
            for reader in [*self._readers.get(address, ())]:
                reader.invalidate(address, version)
            for reader in [*self.feeds[address.database].listeners] if address.database in self.feeds else ():
                reader.announce(address)

    def lose(self, databases: Iterable[int]) -> None:
        """End the changefeeds of these databases, and invalidate all keys of their readers.

        A feed with listeners begins again by itself, and any other with the next read.
        """
        feeds = {database: self.feeds.pop(database) for database in databases if database in self.feeds}
        for database, feed in feeds.items():
            feed.task.cancel()
            feed.has_begun.set()
            for reader in feed.listeners:
                self.listen(database, reader, _AGAIN_S)
        for reader in dict.fromkeys([reader for feed in feeds.values() for reader in feed.readers]):
            reader.invalidate_all()

    async def _receive(self, database: int, delay_s: float) -> None:
        feed = self.feeds[database]
        await asyncio.sleep(delay_s)
        try:
            async for changes in self.changes(database):
                if feed.since == inf:
                    self._begin(feed)
                async for key, version in in_time_slices(changes):
                    self.changed([RowAddress(database, key)], version)
        except ZkvError:
            pass
        except Exception:
            self.lose([database])
            raise
        self.lose([database])

    def _begin(self, feed: _Feed) -> None:
        feed.since = self.serial = self.serial + 1
        feed.has_begun.set()
        for reader in [*feed.listeners]:
            reader.invalidate_all()
