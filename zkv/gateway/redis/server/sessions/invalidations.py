"""The tracked keys of one connection, and the invalidation messages that it gets for them (rule 73).

A key is tracked from the reply of its read on. An invalidation that arises during a command follows its reply.
"""

import asyncio
from bisect import bisect_right
from collections.abc import Mapping, Sequence
from math import inf
from typing import TYPE_CHECKING, Any, Final

from zkv.gateway.redis.commands.flags import RUNS_SCRIPT
from zkv.gateway.redis.engine.command_batch import CommandBatch
from zkv.gateway.redis.model.key_entry import KeyRead
from zkv.gateway.redis.model.keyspace_event_rows import key_of
from zkv.gateway.redis.model.row_store import RowAddress
from zkv.gateway.redis.model.rows import is_metadata, now_ms
from zkv.gateway.redis.protocol import limits
from zkv.gateway.redis.protocol.replies import Push, RedisError, Reply

if TYPE_CHECKING:
    from zkv.gateway.redis.server.sessions.session import Session

_KEY_BYTES: Final = 1_024  # the memory of a tracked key with its timer, besides its name


class Tracking:
    """The state of CLIENT TRACKING in one connection.

    `option` is "optin", "optout", "bcast" or empty. `redirect` is the number of the connection that gets the messages,
    or 0 for this one. `caching` is the number of commands for which CLIENT CACHING still holds, with the present one.

    With "bcast", no reads are tracked. The connection gets all changes under its sorted `prefixes`, in each database
    that it has selected since and may read.
    """

    def __init__(self, session: "Session", option: str) -> None:
        self.option = option
        self.redirect = 0
        self.caching = 0
        self.prefixes: list[bytes] = []
        self._session = session
        self._all = session.executor.tracked
        self._keys: dict[RowAddress, tuple[KeyRead, asyncio.TimerHandle | None]] = {}
        self._bytes = 0  # of `_keys` and `_due`
        self._due: list[RowAddress] | None = []  # to be sent; None: all keys
        self._began: int | None = None  # the serial before the command in progress
        self._reads: dict[RowAddress, KeyRead] = {}  # of that command

    def set_prefixes(self, prefixes: list[bytes]) -> None:
        """Replace the prefixes, which must be sorted and must not overlap. Raises RedisError without room for them."""
        size, before = [sum(map(len, some)) + _KEY_BYTES * len(some) for some in (prefixes, self.prefixes)]
        if size > limits.TRACKED_BYTES_MAX or not self._session.wire.hold(size - before):
            raise RedisError("ERR zkv: the prefixes need too much memory; track fewer or shorter ones")
        self.prefixes = prefixes

    def listen(self, database: int) -> None:
        """With prefixes, get the changes of this database from now on, if the client may read it."""
        if self.prefixes and self._session.rights.may_read(database):
            self._all.listen(database, self)

    async def before(self, batch: CommandBatch) -> None:
        """Hold back invalidations until `take`, and let a batch record its reads if the option and CACHING say so.

        Call it before the batch is executed. It can wait a short time for the changefeeds of the batch's databases.
        """
        if self.prefixes:
            for database in sorted({call.database for call in batch.calls}):
                self.listen(database)
        elif not self.option or (self.option == "optin") == bool(self.caching):
            batch.reads = self._reads
            for command, arguments, database in batch.calls:
                may_read = command.flags & RUNS_SCRIPT or (not command.writes and command.keys(arguments))
                if may_read and self._session.tracking is self and self._session.rights.may_read(database):
                    await self._all.await_feed(database, self)
        if self._began is None:
            self._began = self._all.serial

    def after(self, replies: list[bytes]) -> list[bytes]:
        """Return the replies of a finished command with the due invalidations appended, to be written at once.

        It also tracks the keys that the command has read, and counts down CLIENT CACHING.
        """
        self.listen(self._session.database)
        is_kept = self.caching == 1 and self.option == "optin" and self._session.command.startswith("client|")
        if self.caching and not self._session.transaction.is_open and not is_kept:
            self.caching -= 1
        return [*replies[:-1], replies[-1] + self.take()] if replies else replies

    def take(self) -> bytes:
        """Track what the present command has read, and return the invalidations to write.

        Call it when the command has its reply, or begins to wait for a key.
        """
        reads, self._reads = self._reads, {}
        for address, read in reads.items():
            if self._due is not None:
                self._add(address, read)
        self._began = None
        return self._messages()

    def end(self) -> None:
        """Stop tracking all keys of the connection."""
        self._forget()
        self._due = None
        self._all.leave(self)
        if self.prefixes:
            self.set_prefixes([])

    def announce(self, address: RowAddress) -> None:
        """Send the invalidation of a key under a prefix. Close a connection that has lost its right to the database."""
        name = key_of(address.key)
        if not is_metadata(address.key) or not name.startswith(self.prefixes[bisect_right(self.prefixes, name) - 1]):
            return
        if not self._session.rights.may_read(address.database):
            asyncio.get_running_loop().call_soon(self._session.wire.close)
        elif self._due is not None and self._hold(len(address.key) + _KEY_BYTES):
            self._due.append(address)
            self._send()
        else:
            self.invalidate_all()

    def invalidate(self, address: RowAddress, version: float = inf) -> None:
        """Stop tracking a key and send its invalidation, unless the client has read this version or a later one.

        During a command, the message waits for the reply.
        """
        if address in self._keys and version > self._keys[address][0].version and self._due is not None:
            self._remove(address)
            self._due.append(address)
            self._send()

    def invalidate_all(self) -> None:
        """Forget all tracked keys, and tell the client to drop its whole cache, after any pending reply."""
        self._forget()
        self._due = None
        self._send()

    def _add(self, address: RowAddress, read: KeyRead) -> None:
        assert self._began is not None
        if address in self._keys:
            if self._keys[address][0] != read:  # the client can still have the earlier reply
                self.invalidate(address)
            return
        if not self._hold(len(address.key) + _KEY_BYTES):
            self.invalidate_all()
            return
        left_s, loop = (read.changes_ms - now_ms()) / 1_000, asyncio.get_running_loop()
        self._keys[address] = read, loop.call_later(left_s, self.invalidate, address) if read.changes_ms else None
        self._all.add(address, self, self._began)

    def _remove(self, address: RowAddress) -> None:
        self._all.remove(address, self)
        if (timer := self._keys.pop(address)[1]) is not None:
            timer.cancel()

    def _forget(self) -> None:
        for address in [*self._keys]:
            self._remove(address)
        self._hold(-self._bytes)

    def _hold(self, size: int) -> bool:
        self._bytes += size
        if self._bytes > limits.TRACKED_BYTES_MAX or not self._session.wire.hold(size):
            self._bytes -= size
            return False
        return True

    def _send(self) -> None:
        if self._began is None and (data := self._messages()):
            self._session.wire.write(data)

    def _messages(self) -> bytes:
        """Return the bytes of the due invalidations, or pass them to the target of the redirection.

        If the target cannot get them, this connection is closed, so that the client drops its cache. But if the target
        is gone and this connection has version 3 of the protocol, the result is `tracking-redir-broken`.
        """
        due, self._due, session = self._due, [], self._session
        if due == []:
            return b""
        self._hold(-sum([len(address.key) + _KEY_BYTES for address in due or ()]))
        workers = session.rights.access.workers
        if self.redirect and (worker := workers.worker_of(self.redirect)) != workers.number:
            keys = None if due is None else [(address.database, address.key) for address in due]
            sent = workers.tell(worker, "redis invalidate", self.redirect, session.rights.owner, keys)
            sent.add_done_callback(self._close_if_lost)
            return b""
        target = session.sessions.by_number.get(self.redirect or session.number)
        if target is None and session.version == 3:
            return Push([b"tracking-redir-broken", self.redirect]).encoded(3)
        if target is session and self.redirect and not self._reaches(session):  # its SUBSCRIBE has yet to arrive
            self._forget()
            self._due = None
            return b""
        if target is None or not self._reaches(target):
            asyncio.get_running_loop().call_soon(session.wire.close)
            return b""
        if due is None or not _may_see(target, due):
            self._forget()
            due = None
        pushes = _pushes(target, due)
        if target is session:
            return b"".join([push.encoded(session.version) for push in pushes])
        for push in pushes:
            asyncio.get_running_loop().call_soon(target.receive, push)  # after the reply
        return b""

    def _close_if_lost(self, sent: asyncio.Task[Any]) -> None:
        if (sent.cancelled() or not sent.result()) and self._session.tracking is self:
            self._session.wire.close()

    def _reaches(self, target: "Session") -> bool:
        """Whether the target can get invalidations. Without a redirection, that needs version 3 of the protocol.

        Another connection must be a subscriber of the same user. A subscriber streams no replies, which a
        message would interrupt.
        """
        if target is self._session:
            return target.version == 3 or (self.redirect > 0 and target.subscriptions.total > 0)
        return _listens_for(target, self._session.rights.owner)


async def receive_invalidations(
    sessions: Mapping[int, "Session"], number: int, owner: str, keys: Sequence[tuple[int, bytes]] | None
) -> bool:
    """Send the invalidations that a connection of another worker redirects. Return whether the target has got them."""
    target = sessions.get(number)
    if target is None or not _listens_for(target, owner):
        return False
    due = [RowAddress(*key) for key in keys or ()]
    for push in _pushes(target, due if due and _may_see(target, due) else None):
        target.receive(push)
    return True


def _listens_for(target: "Session", owner: str) -> bool:
    return target.subscriptions.total > 0 and target.rights.owner == owner


def _may_see(target: "Session", due: list[RowAddress]) -> bool:
    return all(target.rights.may_read(one) for one in {address.database for address in due})


def _pushes(target: "Session", due: list[RowAddress] | None) -> list[Push]:
    front = [b"invalidate"] if target.version == 3 else [b"message", b"__redis__:invalidate"]
    names: list[Reply] = [None] if due is None else [[key_of(address.key)] for address in due]
    return [Push([*front, one]) for one in names]
