"""A lone command on one short string: one request to the cluster, and no execution, task or future.

A write runs the handler of its command on the row that the gateway has used last, and requires that row's version
(rule 40). If that has no effect, or if the command writes nothing, the connection executes it as all others.
"""

import asyncio
from collections.abc import Callable
from functools import partial
from typing import Final, Protocol, cast

from zkv.client.async_io import Call
from zkv.client.cache import ClientCache
from zkv.core.client.cache.read_cache import MISS
from zkv.core.client.large_values.uploads import put_operation
from zkv.core.client.request import WRITE, AtomicRequest, KeyRequest, ReplyInfo
from zkv.core.shard.atomic_batch import ANY_VERSION
from zkv.core.shard.commands import MAJORITY, OPERATION_BYTES
from zkv.errors import NoSuchTable, ZkvError
from zkv.gateway.redis.commands.all import COMMANDS
from zkv.gateway.redis.commands.flags import ONE_STRING
from zkv.gateway.redis.commands.registry import Command, Context
from zkv.gateway.redis.engine.execution import Executor, error_reply, is_outage
from zkv.gateway.redis.engine.plain_strings import GET, NULLS, get_replies, get_request, may_execute_after
from zkv.gateway.redis.engine.rights import Rights
from zkv.gateway.redis.model import rows as r
from zkv.gateway.redis.model.collections import Value
from zkv.gateway.redis.model.large_strings import Received, String
from zkv.gateway.redis.model.store import RowAddress, StoredRow, version_of
from zkv.gateway.redis.model.tables import TABLES
from zkv.gateway.redis.protocol import limits
from zkv.gateway.redis.protocol.parser import Words
from zkv.gateway.redis.protocol.replies import OK, RedisError, encode

Done = Callable[[bytes | None], None]  # gets the reply; None: nothing was done, and the command needs an execution

_WRITES: Final = {
    spelling.encode(): command
    for name, command in COMMANDS.items()
    if command.flags & ONE_STRING
    for spelling in (name, name.upper())
}
_OK: Final = encode(OK, 2)


class Caller(Protocol):
    """What a short command needs from the session of its connection."""

    database: int
    version: int
    command: str
    rights: Rights
    has_uploaded: bool
    has_refused_value: bool

    @property
    def is_plain(self) -> bool:
        """Whether the commands of the session may skip an execution."""


class _NeedsExecution(Exception):
    """The row is not known, or the command needs more than one short string."""


class _OneString(Context):
    """Takes the place of a view. `row`: what the command writes. `version_read`: of the row that it has used."""

    row = b""
    version_read = ANY_VERSION
    _expires_ms = 0

    def __init__(self, executor: Executor, address: RowAddress, name: str) -> None:
        self.address = address
        self.name = name
        self._executor = executor

    @property
    def now_ms(self) -> int:
        return r.now_ms()

    def find(self, key: bytes) -> Value | None:
        recent, address = self._executor.recent, self.address
        if address in recent:
            row = recent[address]
        elif self._executor.new_keys.are_expected((self.name, 0)) and not recent.has_seen(address):
            row = None
        else:
            raise _NeedsExecution
        self.version_read = version_of(row)
        if row is None or r.is_marker(row.value):
            return None
        self._expires_ms = r.expiry_of(row.value)
        if row.large or not r.is_string(row.value) or (self._expires_ms and r.has_expired(row.value, r.now_ms())):
            raise _NeedsExecution
        return row.value[r.HEADER_BYTES :]

    def expires_ms(self, key: bytes) -> int:
        self.find(key)
        return self._expires_ms

    def set(self, key: bytes, value: Value, expires_ms: int = 0) -> None:
        if type(value) is not bytes or len(value) + r.HEADER_BYTES > limits.PIECE_BYTES:
            raise _NeedsExecution
        self.row = r.encode_string(value, expires_ms)
        if expires_ms and r.has_expired(self.row, r.now_ms()):
            raise _NeedsExecution

    def update(self, key: bytes, value: String) -> None:
        self.set(key, value, self._expires_ms)


class ShortCommands:
    """Starts the commands of sessions that are plain. `call` sends a request to the cluster."""

    def __init__(self, call: Call, cache: ClientCache, executor: Executor) -> None:
        self._call = call
        self._cache = cache
        self._executor = executor
        self._timeout_ms = int(limits.REQUEST_S * 1_000)

    def hit(self, session: Caller, words: Words) -> bytes | None:
        """The reply, if the command is a GET that the read cache answers."""
        if words[0] not in GET or len(words) != 2 or not session.is_plain:
            return None
        row = self._cache.stored(TABLES[session.database], r.head_key(words[1]))
        if row is MISS or (replies := get_replies((row,), NULLS[session.version])) is None:
            return None
        session.command = "get"
        return replies[0]

    def start(self, session: Caller, words: Words, done: Done) -> bool:
        """Start the command, and set `session.command`. False: it is no short one. `done` is called later."""
        try:
            if words[0] in GET and len(words) == 2:
                self._read(session, r.head_key(words[1]), done)
                return True
            command = _WRITES.get(words[0])
            return command is not None and self._write(session, command, words[1:], done)
        except (RedisError, _NeedsExecution):  # an error counts only after its row was checked
            return False

    def _read(self, session: Caller, key: bytes, done: Done) -> None:
        read = get_request(session.database, key, session.version)
        if (found := self._cache.answer(read)) is MISS:
            self._call(read, self._timeout_ms, partial(_was_read, session, done))
        else:
            asyncio.get_running_loop().call_soon(_was_read, session, done, found)
        session.command = "get"

    def _write(self, session: Caller, command: Command, arguments: Words, done: Done) -> bool:
        if (session.has_uploaded or session.has_refused_value) and Received in map(type, arguments):
            return False
        if not self._executor.rows.events.allows_plain_writes():
            return False
        command.check_arity(arguments)
        executor, key = self._executor, r.head_key(arguments[0])
        context = _OneString(executor, RowAddress(session.database, key), command.name)
        reply = command.run(context, *arguments)
        row, version = context.row, context.version_read
        if not row or (version != ANY_VERSION and not executor.queues.try_lock(context.address)):
            return False
        ttl_ms = r.ttl_ms(row, r.now_ms()) if r.expiry_of(row) else 0
        write, size = put_operation(key, row, version=version, ttl_ms=ttl_ms), len(key) + len(row) + OPERATION_BYTES
        kind = AtomicRequest if ttl_ms else KeyRequest
        request: KeyRequest[object] = kind(WRITE, TABLES[session.database], MAJORITY, (write,), _as_it_is, size)
        encoded = _OK if reply is OK else encode(reply, session.version)
        self._call(request, self._timeout_ms, partial(self._was_written, context, encoded, done))
        session.command = command.name
        return True

    def _was_written(self, context: _OneString, reply: bytes | None, done: Done, outcome: object) -> None:
        executor, address, outage = self._executor, context.address, None
        has_read = context.version_read != ANY_VERSION
        if type(outcome) is int:
            if has_read or executor.recent.has_seen(address):
                executor.recent.written({address: StoredRow(context.row, outcome)})
        elif isinstance(outcome, ZkvError):
            reply = None if may_execute_after(outcome) else encode(error_reply(outcome), 2)
            outage = outcome if is_outage(outcome) else None
        else:  # the row has another version
            reply = None
            executor.recent.outdated([address])
            executor.new_keys.found((context.name, 0), is_new=False)
        if has_read:
            executor.queues.release(address, outage)
        done(reply)


def _was_read(session: Caller, done: Done, outcome: object) -> None:
    if session.rights.is_limited and not session.rights.may_read(session.database):  # rule 46
        done(None)
    elif isinstance(outcome, ZkvError):
        done(NULLS[session.version] if isinstance(outcome, NoSuchTable) else encode(error_reply(outcome), 2))
    else:
        done(None if outcome is None else cast(list[bytes], outcome)[0])


def _as_it_is(result: object, reply: ReplyInfo) -> object:
    return result
