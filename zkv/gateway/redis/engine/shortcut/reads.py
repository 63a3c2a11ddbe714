"""Answers GET without an execution. The GETs at the front of a pipeline are one request, and see one moment."""

import asyncio
from bisect import bisect
from collections.abc import Callable, Iterable, Mapping, Sequence
from functools import partial
from itertools import accumulate
from typing import Any, Final

from zkv.budget import Charge
from zkv.client.aio import AsyncClient, cache_of, call_of
from zkv.core.client.cache.read_cache import MISS
from zkv.core.client.request import LINEARIZABLE, READ, KeyRequest, ReplyInfo
from zkv.core.shard.commands import OPERATION_BYTES
from zkv.core.shard.key_layout import ROW_HEADER_BYTES, unpack_row
from zkv.core.shard.large_values.rows import has_header
from zkv.errors import NoSuchTable, ZkvError
from zkv.gateway.large_replies import LARGE_BYTES, LargeReplies
from zkv.gateway.read_cache import ask_cached
from zkv.gateway.redis.cluster.row_readers import RowReader
from zkv.gateway.redis.engine.executor import Executor
from zkv.gateway.redis.engine.shortcut.caller import Caller, Done, pass_outcome, reply_after
from zkv.gateway.redis.model import rows as r
from zkv.gateway.redis.model.row_store import RowAddress
from zkv.gateway.redis.model.tables import TABLES
from zkv.gateway.redis.protocol import limits
from zkv.gateway.redis.protocol.parser import Words
from zkv.gateway.redis.protocol.replies import WRONG_TYPE, RedisError, bulk, encode
from zkv.limits import BATCH_BYTES_MAX, SMALL_WORK_BYTES

ANSWERED: Final = -1  # returned in place of a number of started commands: they have their replies already
GET: Final = frozenset((b"GET", b"get"))  # a name in mixed case does not take the shortcut
SET: Final = frozenset((b"SET", b"set"))
REQUEST_BYTES_MAX: Final = BATCH_BYTES_MAX // 2  # no further command of a pipeline joins a larger request
_VALUE_AT: Final = ROW_HEADER_BYTES + r.HEADER_BYTES  # where the string begins in a row that a node has sent
_NULLS: Final = {version: encode(None, version) for version in (2, 3)}
_WRONG_TYPE: Final = encode(RedisError(WRONG_TYPE), 2)


class _BoundedReader(RowReader):
    """Reads the rows of one pipeline's GETs, and ends its request early if they take too much memory.

    Then `is_full` is set, and the result is incomplete. `total` counts the rows that the pipelines of all connections
    have received while they wait for further rows.
    """

    def __init__(self, total: Charge) -> None:
        super().__init__()
        self.size = 0
        self.is_full = False
        self._total = total
        self._request: KeyRequest[dict[bytes, bytes | None]] | None = None

    def close(self) -> None:
        """Release the rows after the GETs have ended. Sent attempts without a reply would otherwise keep them alive."""
        self._total.set(self._total.size - self.size)
        if self._request is not None:
            self._request.results = {}
        self._request = None

    def request(self, database: int, keys: tuple[bytes, ...]) -> KeyRequest[dict[bytes, bytes | None]]:
        """Build the request that reads these rows, and remember it, so that it can be ended early."""
        self._request = super().request(database, keys)
        return self._request

    def _count(self, rows: Any, reply: ReplyInfo) -> Any:
        request, size = self._request, sum(map(len, filter(None, rows)))
        if request is None:
            return rows
        is_large = self.size + size > limits.SHORTCUT_REPLY_BYTES or self._total.size > limits.SHORTCUT_REPLIES_BYTES
        is_large = is_large or (self.size + size > SMALL_WORK_BYTES and size > self._total.process.left())
        if self.is_full or (is_large and len(rows) < request.remaining):
            self.is_full = True
            request.deadline_ms = request.submitted_ms  # its other parts are not sent again
            return [None] * len(rows)
        self.size += size
        self._total.set(self._total.size + size)
        return super()._count(rows, reply)


class Reads:
    """Starts the GETs of the shortcut. The two `start` methods return what `Shortcut.start` returns.

    The result of each request is a list of replies, or None if a key needs an execution. If the values are large, the
    list can be shorter or empty, and the connection starts the remaining GETs again. The right to read is checked again
    when the rows have arrived (rule 46).
    """

    def __init__(self, client: AsyncClient, executor: Executor) -> None:
        self._client = client
        self._call = call_of(client)
        self._cache = cache_of(client)
        self._executor = executor
        self._timeout_ms = int(limits.REQUEST_S * 1_000)
        self._total = Charge()  # see _BoundedReader
        self._large_replies = LargeReplies()

    def start_single(self, session: Caller, words: Words, done: Done) -> int:
        """Start the only pending command, a GET, and return 1. `done` gets its reply later.

        Returns ANSWERED if the read cache had the reply, and 0 if the arguments are wrong and need an execution.
        """
        if len(words) != 2 or len(words[1]) > r.KEY_BYTES_MAX:
            return 0
        return self._start_one(session, r.metadata_key(words[1]), done)

    def start_pipeline(self, session: Caller, front: Iterable[Words | RedisError], done: Done) -> int:
        """Start the GETs at the front of a pipeline as one request, and return their number, or ANSWERED.

        It returns 0 for few GETs before a SET, because an execution is faster for them.
        """
        keys: list[bytes] = []
        room = REQUEST_BYTES_MAX
        for words in front:
            if not isinstance(words, list) or room < 0:
                break
            if len(words) != 2 or words[0] not in GET or len(words[1]) > r.KEY_BYTES_MAX:
                if words[0] in SET and len(keys) < limits.SHORTCUT_COMMANDS_MIN:
                    return 0
                break
            key = r.metadata_key(words[1])
            keys.append(key)
            room -= len(key) + OPERATION_BYTES
        if len(keys) < 2:
            return self._start_one(session, keys[0], done) if keys else 0
        session.command = "get"
        request = asyncio.ensure_future(self._read(session.database, keys, _NULLS[session.version]))
        request.add_done_callback(partial(pass_outcome, partial(self._ended, session, len(keys), done)))
        return len(keys)

    def _start_one(self, session: Caller, key: bytes, done: Done) -> int:
        """Start the GET of one row without a task, and return 1, or ANSWERED if the read cache had the row."""
        session.command = "get"
        table = TABLES[session.database]
        row = self._cache.stored(table, key)
        if row is not MISS and (replies := _replies((row,), _NULLS[session.version])) is not None:
            self._answer(session, replies, done)
            return ANSWERED
        size = len(key) + OPERATION_BYTES
        read: KeyRequest[object] = KeyRequest(READ, table, LINEARIZABLE, (key,), _CONVERTERS[session.version], size)
        read.keeps_headers = True
        ended = partial(self._ended, session, 1, done)
        found = self._cache.answer(read)  # after a miss, the request fills the cache
        if found is MISS:
            self._call(read, self._timeout_ms, ended)
        else:
            asyncio.get_running_loop().call_soon(ended, found)
        return 1

    def _ended(self, session: Caller, count: int, done: Done, outcome: object) -> None:
        rights = session.rights
        if rights.is_limited and not rights.may_read(session.database):  # an execution refuses the commands
            done(None, ())
        elif isinstance(outcome, list):
            self._answer(session, outcome, done)
        elif isinstance(outcome, NoSuchTable):
            self._answer(session, [_NULLS[session.version]] * count, done)
        elif isinstance(outcome, ZkvError) and (reply := reply_after(outcome)) is not None:
            done([reply] * count, (("get", reply, count),))
        else:
            done(None, ())

    def _answer(self, session: Caller, replies: list[bytes], done: Done) -> None:
        count = len(replies)
        misses = replies.count(_NULLS[session.version])
        self._executor.statistics.add_lookups(count - misses, misses)
        if _WRONG_TYPE in replies:
            wrong = replies.count(_WRONG_TYPE)
            done(replies, (("get", b"", count - wrong), ("get", _WRONG_TYPE, wrong)))
        else:
            done(replies, (("get", b"", count),))

    async def _read(self, database: int, keys: Sequence[bytes], null: bytes) -> list[bytes] | None:
        reader = _BoundedReader(self._total)
        try:
            request = reader.request(database, tuple(dict.fromkeys(keys)))
            rows = await ask_cached(self._client, request, limits.REQUEST_S)
            if reader.replies > 1 and not reader.is_full and not await self._are_unchanged(database, rows):
                return None
            first, size = _first_rows([rows[key] for key in keys])
            if size > LARGE_BYTES and not reader.is_full:
                await self._large_replies.wait_to_encode(size)
        except ZkvError as error:
            error.results = {}  # its traceback keeps it until a garbage collection
            if not reader.is_full:
                raise
        finally:
            reader.close()
        if reader.is_full:
            return []
        return _replies(first, null)

    async def _are_unchanged(self, database: int, rows: Mapping[bytes, bytes | None]) -> bool:
        versions = {RowAddress(database, key): unpack_row(row).version if row else 0 for key, row in rows.items()}
        return await self._executor.rows.hold(versions)


def is_get(words: Words | RedisError) -> bool:
    """Whether a command is GET or get with exactly one argument, as the shortcut requires."""
    return isinstance(words, list) and len(words) == 2 and words[0] in GET


def _first_rows(rows: list[bytes | None]) -> tuple[list[bytes | None], int]:
    """Return the first rows, up to the one that exceeds SHORTCUT_REPLY_BYTES, and their size.

    The limit of the request does not suffice, because many GETs can ask for the same row.
    """
    size = sum(map(len, filter(None, rows)))
    if size <= limits.SHORTCUT_REPLY_BYTES:
        return rows, size
    sizes = [*accumulate([len(row or b"") for row in rows])]
    last = bisect(sizes, limits.SHORTCUT_REPLY_BYTES)
    return rows[: last + 1], sizes[last]


def _replies(rows: Iterable[bytes | None], null: bytes) -> list[bytes] | None:
    """The replies of GET for stored rows. None: an execution must delete an expired key, or read a large string."""
    replies: list[bytes] = []
    now_ms = r.now_ms()
    for row in rows:
        if row is None:
            replies.append(null)
            continue
        state = r.state_of(row[ROW_HEADER_BYTES:_VALUE_AT], now_ms)
        if has_header(row) or state == r.EXPIRED:
            return None
        if state == r.LIVE_STRING:
            replies.append(bulk(row[_VALUE_AT:]))
        else:
            replies.append(null if state == r.NO_KEY else _WRONG_TYPE)
    return replies


def _converter(null: bytes) -> Callable[[bytes | None, ReplyInfo], list[bytes] | None]:
    return lambda row, reply: _replies((row,), null)


_CONVERTERS: Final = {version: _converter(null) for version, null in _NULLS.items()}
