"""GET and SET of strings without an execution. Those at the front of a pipeline are one request of each kind to zkv."""

import asyncio
from collections import Counter, defaultdict
from collections.abc import Callable, Iterable, Mapping, Sequence
from functools import partial
from typing import Any, Final, cast

from zkv.client.aio import AsyncClient
from zkv.core.client.request import LINEARIZABLE, READ, WRITE, Convert, KeyRequest, ReplyInfo
from zkv.core.shard.commands import MAJORITY, OPERATION_BYTES, Put
from zkv.core.shard.key_layout import ROW_HEADER_BYTES
from zkv.errors import NoSuchTable, ZkvError
from zkv.gateway.redis import limits
from zkv.gateway.redis.cluster_rows import table_name
from zkv.gateway.redis.data.rows import HEADER_BYTES, KEY_BYTES_MAX, encode_string, head_key, is_string
from zkv.gateway.redis.data.view import VALUE_BYTES_MAX
from zkv.gateway.redis.execution import error_reply
from zkv.gateway.redis.replies import OK, WRONG_TYPE, RedisError, bulk, encode
from zkv.limits import BATCH_BYTES_MAX

_LIMIT_S: Final = 4.0
_GET: Final = frozenset((b"GET", b"get"))  # in other letters, it is executed like all commands
_SET: Final = frozenset((b"SET", b"set"))
_BATCH_BYTES_MAX: Final = BATCH_BYTES_MAX // 2
_VALUE_AT: Final = ROW_HEADER_BYTES + HEADER_BYTES  # in a row as it is in a reply
_OK: Final = encode(OK, 2)
_NULLS: Final = {version: encode(None, version) for version in (2, 3)}
_WRONG_TYPE: Final = encode(RedisError(WRONG_TYPE), 2)

Results = Mapping[bytes, object]  # reply or error by row key
Request = asyncio.Future[Results]


class PlainBatch:
    """Commands in progress: (row key, None) for a GET, otherwise with the reply if the SET of that row succeeds.

    `null`: the reply of a GET without a value.
    """

    def __init__(
        self,
        commands: Sequence[tuple[bytes, bytes | None]],
        reads: Request | None,
        writes: Request | None,
        null: bytes,
    ) -> None:
        self._null = null
        self._commands = commands
        self._reads = reads
        self._writes = writes
        self._has_errors = False

    def __len__(self) -> int:
        return len(self._commands)

    def when_done(self, call: Callable[[Request], object]) -> None:
        """Call a function once all replies are there."""
        reads, writes = self._reads, self._writes
        if reads is not None and writes is not None:
            reads.add_done_callback(lambda _: writes.add_done_callback(call))
        else:
            cast(Request, reads or writes).add_done_callback(call)

    def replies(self) -> list[bytes] | None:
        """The replies in order. None: the database has no table for a SET yet, and nothing was done."""
        try:
            values = self._reads.result() if self._reads is not None else {}
            if self._writes is not None:
                self._writes.result()
        except ZkvError:
            self._has_errors = True
            return self._replies_with_errors()
        return cast(list[bytes], [values[key] if reply is None else reply for key, reply in self._commands])

    def counts(self, replies: list[bytes]) -> Mapping[tuple[str, str], int]:
        """The number of commands by name and outcome."""
        if self._has_errors:
            names = ["set" if stored is _OK else "get" for _, stored in self._commands]
            return Counter(zip(names, map(outcome_of, replies), strict=True))
        written, wrong = replies.count(_OK), replies.count(_WRONG_TYPE)
        counts = {("set", "ok"): written, ("get", "error"): wrong, ("get", "ok"): len(replies) - written - wrong}
        return {one: count for one, count in counts.items() if count}

    def _replies_with_errors(self) -> list[bytes] | None:
        errors = [request.exception() for request in (self._reads, self._writes) if request is not None]
        if all(isinstance(error, NoSuchTable) for error in errors):
            return None if self._writes is not None else [self._null] * len(self._commands)
        values, outcomes = _outcomes(self._reads), _outcomes(self._writes)
        replies: list[bytes] = []
        for key, reply in self._commands:
            outcome = values[key] if reply is None else outcomes[key]
            if isinstance(outcome, ZkvError):
                reply = encode(error_reply(outcome), 2)
            replies.append(cast(bytes, outcome) if reply is None else reply)
        return replies


class PlainStrings:
    """Starts the plain GET and SET commands at the front of a pipeline."""

    def __init__(self, client: AsyncClient) -> None:
        self._client = client

    def start(self, database: int, version: int, pipeline: Iterable[Sequence[bytes] | RedisError]) -> PlainBatch | None:
        """Start the commands that can run at the same time. None: the first command needs an execution.

        Of several SETs of a key only the last is sent, because no other client can tell the difference. A GET after
        them has its value, and several GETs of a key are one request. `version`: of the protocol.
        """
        reads: dict[bytes, None] = {}
        writes: dict[bytes, bytes] = {}
        commands: list[tuple[bytes, bytes | None]] = []
        size = 0
        for words in pipeline:
            if type(words) is not list or size > _BATCH_BYTES_MAX or len(commands) == limits.PLAIN_COMMANDS_MAX:
                break
            if len(words) == 2 and words[0] in _GET and len(words[1]) <= KEY_BYTES_MAX:
                key = head_key(words[1])
                if key in writes:
                    commands.append((key, bulk(writes[key])))
                else:
                    reads[key] = None
                    commands.append((key, None))
            elif _is_set(words):
                key = head_key(words[1])
                if key in reads:
                    break
                writes[key] = words[2]
                size += len(words[2])
                commands.append((key, _OK))
            else:
                break
            size += len(key) + OPERATION_BYTES
        if not commands:
            return None
        puts = tuple([Put(key, encode_string(value)) for key, value in writes.items()])
        return PlainBatch(
            commands,
            self._ask(database, READ, LINEARIZABLE, tuple(reads), _READERS[version], size) if reads else None,
            self._ask(database, WRITE, MAJORITY, puts, _written, size) if puts else None,
            _NULLS[version],
        )

    def _ask(
        self, database: int, kind: int, level: int, items: tuple[object, ...], convert: Convert, size: int
    ) -> Request:
        is_single = len(items) == 1
        if is_single:  # costs less than a batch
            key = cast(bytes, items[0]) if kind == READ else cast(Put, items[0]).key
            convert = partial(_only, key, convert)
        request: KeyRequest[Results] = KeyRequest(
            kind, table_name(database), level, items, convert, size, single=is_single
        )
        return self._client.ask(request, timeout_s=_LIMIT_S)


def _is_set(words: Sequence[bytes]) -> bool:
    is_plain = len(words) == 3 and words[0] in _SET
    return is_plain and len(words[1]) <= KEY_BYTES_MAX and len(words[2]) <= VALUE_BYTES_MAX


def _only(key: bytes, convert: Convert, raw: object, reply: ReplyInfo) -> Results:
    """The result of a request for one key."""
    return {key: cast(list[object], convert((raw,), reply))[0]}


def outcome_of(reply: bytes) -> str:
    """The outcome of a command, for the metrics."""
    return "error" if reply.startswith(b"-") else "ok"


def _outcomes(request: Request | None) -> Results:
    """The result or error of each key."""
    error = request.exception() if request is not None else None
    if isinstance(error, ZkvError):
        return error.results or defaultdict(lambda: error)
    return request.result() if request is not None else {}


def _reader(version: int) -> Convert:
    """What converts the rows of a reply into replies of GET."""
    null = _NULLS[version]

    def convert(rows: Any, reply: ReplyInfo) -> list[bytes]:
        return [
            null if row is None else bulk(row[_VALUE_AT:]) if is_string(row, ROW_HEADER_BYTES) else _WRONG_TYPE
            for row in rows
        ]

    return convert


_READERS: Final = {version: _reader(version) for version in (2, 3)}


def _written(versions: Any, reply: ReplyInfo) -> Any:
    return versions
