"""GET and SET of strings without an execution.

The GETs at the front of a pipeline see one moment, and its SETs are one commit. So other clients see them in order.
"""

import asyncio
from bisect import bisect
from collections.abc import Callable, Iterable, Mapping, Sequence
from itertools import accumulate
from typing import Any, Final

from zkv.budget import Charge
from zkv.client.aio import AsyncClient
from zkv.core.client.request import LINEARIZABLE, READ, WRITE, KeyRequest, ReplyInfo
from zkv.core.shard.commands import MAJORITY, OPERATION_BYTES, Put
from zkv.core.shard.key_layout import ROW_HEADER_BYTES, unpack_row
from zkv.core.shard.large_values.rows import has_header
from zkv.errors import Conflict, NoSuchTable, NotPossible, ZkvError
from zkv.gateway.large_replies import LARGE_BYTES, LargeReplies
from zkv.gateway.read_cache import ask_cached
from zkv.gateway.redis.cluster.cluster_rows import ClusterRows, RowReader
from zkv.gateway.redis.engine.attempts import lacks_room
from zkv.gateway.redis.engine.execution import error_reply
from zkv.gateway.redis.engine.write_groups import WriteGroups
from zkv.gateway.redis.model import rows as r
from zkv.gateway.redis.model.rows import KEY_BYTES_MAX, encode_string, head_key
from zkv.gateway.redis.model.store import RowAddress
from zkv.gateway.redis.model.tables import TABLES, table_name
from zkv.gateway.redis.protocol import limits
from zkv.gateway.redis.protocol.replies import OK, WRONG_TYPE, RedisError, bulk, encode
from zkv.limits import BATCH_BYTES_MAX, SMALL_WORK_BYTES

GET: Final = frozenset((b"GET", b"get"))  # in other letters, it is executed like all commands
_SET: Final = frozenset((b"SET", b"set"))
_UNITS_MS: Final = {b"EX": 1_000, b"ex": 1_000, b"PX": 1, b"px": 1, b"PXAT": 0, b"pxat": 0}  # 0: a time of day
_TIME_DIGITS_MAX: Final = 13
_BATCH_BYTES_MAX: Final = BATCH_BYTES_MAX // 2
_VALUE_AT: Final = ROW_HEADER_BYTES + r.HEADER_BYTES  # in a row as it is in a reply
_WITHOUT_TTL: Final = encode_string(b"")  # the header of a string that does not expire
_OK: Final = encode(OK, 2)
NULLS: Final = {version: encode(None, version) for version in (2, 3)}
_WRONG_TYPE: Final = encode(RedisError(WRONG_TYPE), 2)

Words = Sequence[bytes]


class PlainBatch:
    """Commands in progress. `request` ends with the replies of the GETs, or with None if these need an execution.

    `stored`: the replies if the request is a write and succeeds. `null`: the reply of a GET without a value.
    """

    def __init__(
        self, request: asyncio.Future[Any], count: int, null: bytes, stored: list[bytes] | None = None
    ) -> None:
        self._request = request
        self._count = count
        self._null = null
        self._stored = stored

    def __len__(self) -> int:
        return self._count

    @property
    def only_reads(self) -> bool:
        """Whether the commands are GETs."""
        return self._stored is None

    def when_done(self, call: Callable[[asyncio.Future[Any]], object]) -> None:
        """Call a function once all replies are there."""
        self._request.add_done_callback(call)

    def replies(self) -> list[bytes] | None:
        """The replies in order. None: nothing was done, and the commands need an execution.

        With large values, only the first GETs have replies, or none has. The others must be started again.
        """
        try:
            found: list[bytes] | None = self._request.result()
        except ZkvError as error:
            if isinstance(error, NoSuchTable) and self._stored is None:
                return [self._null] * self._count
            if may_execute_after(error):
                return None
            if lacks_room(error) and {*(self._stored or ())} != {_OK}:
                return None  # the GETs between the SETs work
            return [encode(error_reply(error), 2)] * self._count
        return self._stored or found

    def counts(self, replies: list[bytes]) -> Mapping[tuple[str, str], int]:
        """The number of commands by name and outcome."""
        written = self._stored.count(_OK) if self._stored else 0
        if not replies:
            return {}
        if self._request.exception() is not None:  # all replies are equal
            outcome = outcome_of(replies[0])
            counts = {("set", outcome): written, ("get", outcome): self._count - written}
        else:
            wrong = replies.count(_WRONG_TYPE)
            counts = {("set", "ok"): written, ("get", "error"): wrong, ("get", "ok"): len(replies) - written - wrong}
        return {one: count for one, count in counts.items() if count}


class _BoundedReader(RowReader):
    """Ends its request when the rows exceed their limit. Then `is_full` is set, and the result is incomplete.

    `total`: the rows that the GETs of all connections have got, while they wait for further ones.
    """

    def __init__(self, total: Charge) -> None:
        super().__init__()
        self.size = 0
        self.is_full = False
        self._total = total
        self._request: KeyRequest[dict[bytes, bytes | None]] | None = None

    def close(self) -> None:
        """The GETs have ended. Release their rows: attempts without a reply still refer to the request."""
        self._total.set(self._total.size - self.size)
        if self._request is not None:
            self._request.results = {}
        self._request = None

    def request(self, database: int, keys: tuple[bytes, ...]) -> KeyRequest[dict[bytes, bytes | None]]:
        """The request for these rows."""
        self._request = super().request(database, keys)
        return self._request

    def _count(self, rows: Any, reply: ReplyInfo) -> Any:
        request, size = self._request, sum(map(len, filter(None, rows)))
        if request is None:
            return rows
        is_large = self.size + size > limits.PLAIN_REPLY_BYTES or self._total.size > limits.PLAIN_REPLIES_BYTES
        is_large = is_large or (self.size + size > SMALL_WORK_BYTES and size > self._total.process.left())
        if self.is_full or (is_large and len(rows) < request.remaining):
            self.is_full = True
            request.deadline_ms = request.submitted_ms  # its other parts are not sent again
            return [None] * len(rows)
        self.size += size
        self._total.set(self._total.size + size)
        return super()._count(rows, reply)


class PlainStrings:
    """Starts the plain GET or SET commands at the front of a pipeline. `rows`: those of the gateway's executor."""

    def __init__(self, client: AsyncClient, rows: ClusterRows | None = None) -> None:
        self._client = client
        self._rows = rows or ClusterRows(client)
        self._groups: dict[str, WriteGroups] = {}  # by table
        self._total = Charge()
        self._large_replies = LargeReplies()

    def start(self, database: int, version: int, pipeline: Iterable[Words | RedisError]) -> PlainBatch | None:
        """Start GETs, or SETs. None: the first command needs an execution. `version`: of the protocol.

        Of several SETs of a key only the last is sent, and a GET of that key between them has its value. An execution
        is faster for GETs and SETs that alternate, and for few SETs with a TTL.
        """
        reads: list[bytes] = []
        writes: dict[bytes, bytes] = {}
        expiries: dict[bytes, int] = {}  # of the writes, in ms since the epoch; 0: a later SET has removed it
        stored: list[bytes] = []
        size, room, alternates = 0, limits.PLAIN_COMMANDS_MAX, False
        for words in pipeline:
            if type(words) is not list or size > _BATCH_BYTES_MAX or not room:
                break
            if len(words) == 2 and words[0] in GET and len(words[1]) <= KEY_BYTES_MAX:
                key = head_key(words[1])
                if not writes:
                    reads.append(key)
                elif key in writes:
                    stored.append(bulk(writes[key]))
                    size += len(stored[-1])
                else:
                    alternates = True
                    break
            elif (expires_ms := _expiry_of_set(words)) is None:
                break
            elif reads:
                alternates = True
                break
            else:
                key = head_key(words[1])
                writes[key] = words[2]
                if expires_ms or key in expiries:
                    expiries[key] = expires_ms
                size += len(words[2])
                stored.append(_OK)
            size += len(key) + OPERATION_BYTES
            room -= 1
        count, null = len(reads) + len(stored), NULLS[version]
        if not count or ((alternates or expiries) and count < limits.PLAIN_COMMANDS_MIN):
            return None
        if writes and not self._rows.events.allows_plain_writes():
            return None
        if writes:
            return PlainBatch(self._write(table_name(database), writes, expiries, size), count, null, stored)
        if count > 1:
            return PlainBatch(asyncio.ensure_future(self._read(database, reads, null)), count, null)
        read = get_request(database, reads[0], version)
        return PlainBatch(ask_cached(self._client, read, limits.REQUEST_S), count, null)

    def _write(
        self, table: str, writes: Mapping[bytes, bytes], expiries: Mapping[bytes, int], size: int
    ) -> asyncio.Future[Any]:
        rows = {key: encode_string(value, expiries.get(key, 0)) for key, value in writes.items()}
        if len(rows) > 1 or expiries:
            if table not in self._groups:
                self._groups[table] = WriteGroups(self._client, table)
            return self._groups[table].write(rows, size + r.HEADER_BYTES * len(rows))
        write: KeyRequest[object] = KeyRequest(WRITE, table, MAJORITY, (Put(*rows.popitem()),), _written, size)
        return self._client.ask(write, timeout_s=limits.REQUEST_S)

    async def _read(self, database: int, keys: Sequence[bytes], null: bytes) -> list[bytes] | None:
        reader = _BoundedReader(self._total)
        try:
            request = reader.request(database, tuple(dict.fromkeys(keys)))
            rows = await ask_cached(self._client, request, limits.REQUEST_S)
            if reader.replies > 1 and not reader.is_full and not await self._are_unchanged(database, rows):
                return None
            first, size = _first_rows([rows[key] for key in keys])
            if size > LARGE_BYTES and not reader.is_full:
                await self._large_replies.turn(size)
        except ZkvError as error:
            error.results = {}  # its traceback keeps it until a garbage collection
            if not reader.is_full:
                raise
        finally:
            reader.close()
        if reader.is_full:
            return []
        return get_replies(first, null)

    async def _are_unchanged(self, database: int, rows: Mapping[bytes, bytes | None]) -> bool:
        versions = {RowAddress(database, key): unpack_row(row).version if row else 0 for key, row in rows.items()}
        return await self._rows.hold(versions)


def _first_rows(rows: list[bytes | None]) -> tuple[list[bytes | None], int]:
    """The rows up to the first that exceeds the size of a reply, and their size. Many GETs can ask for the same one."""
    size = sum(map(len, filter(None, rows)))
    if size <= limits.PLAIN_REPLY_BYTES:
        return rows, size
    sizes = [*accumulate([len(row or b"") for row in rows])]
    last = bisect(sizes, limits.PLAIN_REPLY_BYTES)
    return rows[: last + 1], sizes[last]


def get_request(database: int, key: bytes, version: int) -> KeyRequest[list[bytes] | None]:
    """The request of one GET for this head row. Its result is that of `get_replies`."""
    read: KeyRequest[list[bytes] | None] = KeyRequest(
        READ, TABLES[database], LINEARIZABLE, (key,), _READERS[version], len(key) + OPERATION_BYTES
    )
    read.keeps_headers = True
    return read


def may_execute_after(error: ZkvError) -> bool:
    """Whether an execution can help after this error. A write that may have had an effect never runs again."""
    return isinstance(error, NoSuchTable | Conflict | NotPossible) and error.effect == "none"


def is_get(words: Words | RedisError) -> bool:
    """Whether a command is a plain GET."""
    return type(words) is list and len(words) == 2 and words[0] in GET


def _expiry_of_set(words: Words) -> int | None:
    """The expiry time of a plain SET, in ms since the epoch; 0: it has none. None: the command needs an execution."""
    count = len(words)
    if count not in (3, 5) or words[0] not in _SET:
        return None
    if (
        len(words[1]) > KEY_BYTES_MAX
        or type(words[2]) is not bytes
        or len(words[2]) + r.HEADER_BYTES > limits.PIECE_BYTES
    ):
        return None
    if count == 3:
        return 0
    unit_ms, digits = _UNITS_MS.get(words[3]), words[4]
    if unit_ms is None or len(digits) > _TIME_DIGITS_MAX or not digits.isdigit() or digits.startswith(b"0"):
        return None
    now_ms = r.now_ms()
    expires_ms = now_ms + int(digits) * unit_ms if unit_ms else int(digits)
    return expires_ms if expires_ms > now_ms else None


def outcome_of(reply: bytes) -> str:
    """The outcome of a command, for the metrics."""
    return "error" if reply.startswith(b"-") else "ok"


def get_replies(rows: Iterable[bytes | None], null: bytes) -> list[bytes] | None:
    """The replies of GET for stored rows. None: an execution must delete an expired key, or read a large string."""
    replies: list[bytes] = []
    for row in rows:
        if row is None:
            replies.append(null)
        elif row.startswith(_WITHOUT_TTL, ROW_HEADER_BYTES):  # the usual case, for speed
            replies.append(bulk(row[_VALUE_AT:]))
        elif has_header(row):
            return None
        elif r.is_marker(header := row[ROW_HEADER_BYTES:_VALUE_AT]):
            replies.append(null)
        elif r.has_expired(header, r.now_ms()):
            return None
        else:
            replies.append(bulk(row[_VALUE_AT:]) if r.is_string(header) else _WRONG_TYPE)
    return replies


def _reader(null: bytes) -> Callable[[bytes | None, ReplyInfo], list[bytes] | None]:
    return lambda row, reply: get_replies((row,), null)


_READERS: Final = {version: _reader(null) for version, null in NULLS.items()}


def _written(version: int, reply: ReplyInfo) -> int:
    return version
