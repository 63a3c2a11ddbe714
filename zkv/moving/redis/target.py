"""The Redis databases of zkv as the target of an import. It writes through the code of the gateway, in this process."""

import asyncio
import gc
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator, Sequence
from functools import partial
from itertools import count
from math import inf
from typing import Any, Final, cast

import hiredis

from zkv.client.aio import AsyncClient, connect_async
from zkv.client.client import Client
from zkv.client.queues.blocking import surroundings
from zkv.client.runners import run
from zkv.core.apps.tasks.cluster_time import ClusterTime
from zkv.core.client.transactions.reservation import Reservation
from zkv.core.shard.large_values.messages import LargeValue
from zkv.errors import NotPossible, Overloaded, Timeout, Unavailable
from zkv.gateway.redis.cluster.cluster_rows import ClusterRows
from zkv.gateway.redis.cluster.pubsub import Channels
from zkv.gateway.redis.commands.scripts.worker_handles import WorkerProcess
from zkv.gateway.redis.engine.attempts import Attempts
from zkv.gateway.redis.engine.sweeper import Sweeper
from zkv.gateway.redis.model import rows as r
from zkv.gateway.redis.model.collections import HashValue, ListValue, StreamValue, Value
from zkv.gateway.redis.model.dump import dump_functions, load_functions
from zkv.gateway.redis.model.keys import Keys
from zkv.gateway.redis.model.large_elements import with_large_elements
from zkv.gateway.redis.model.large_strings import stored_string
from zkv.gateway.redis.model.pages import item_bytes
from zkv.gateway.redis.model.rdb.contents import Content, Items, collection_of, stored_lists
from zkv.gateway.redis.model.rdb.files import Record
from zkv.gateway.redis.model.recent_rows import NewKeys, RecentRows
from zkv.gateway.redis.model.row_store import Placed, RowAddress, Versions
from zkv.gateway.redis.model.tables import scan_pages, table_name
from zkv.gateway.redis.model.used_rows import UsedRows
from zkv.gateway.redis.model.working_set import WorkingSet
from zkv.gateway.redis.protocol import limits
from zkv.gateway.redis.protocol.replies import RedisError
from zkv.gateway.redis.server.service import RedisServer
from zkv.gateway.redis.server.sessions.session import Wire
from zkv.moving.redis.comparison import library_name
from zkv.moving.redis.stored_keys import read_records
from zkv.moving.saved_state import StateRows
from zkv.net import machine

COMMIT_BYTES = 2 * 1024 * 1024  # a larger collection is built under another name, and then renamed
_COMMIT_KEYS: Final = 499  # each has a check and a write, and with the check of the lock they fit one batch
_COMMITS_MAX: Final = 4  # at the same time
# This is the TTL of a collection that is being built, renewed by each commit. Each further commit checks the key's
# length or existence, so a slow import notices an expiry and builds it again.
_UNFINISHED_MS: Final = 600_000
_FEW_ITEMS: Final = 100  # encoding them is the quickest way to their size
_YOUNG_OBJECTS: Final = 200_000  # between two garbage collections; batches make many objects, and few cycles
_PAUSE_S: Final = 0.2  # before a repetition
_VALUES_AT: Final = {ListValue: 0, HashValue: 1, StreamValue: 2}  # the last part of an item, which can be large


class _LockedRows(ClusterRows):
    """Rows whose commits require the lock of the import, so that a delayed commit changes nothing (rule 62)."""

    def __init__(self, client: AsyncClient, state: StateRows) -> None:
        super().__init__(client, state.lock_checks())
        self._state = state

    async def commit(
        self,
        required: Versions,
        writes: Sequence[Placed],
        flushed: Sequence[int] = (),
        in_parts: bool = False,
        reservation: Reservation | None = None,
        flushed_bytes_max: float = inf,
    ) -> Sequence[int] | None:
        """Commit as `Rows.commit` does, but only while the import holds its lock. Otherwise raise NotPossible."""
        versions = await super().commit(required, writes, flushed, in_parts, reservation, flushed_bytes_max)
        if versions is None:
            self._state.require_lock()
        return versions


class Target:
    """Reads and writes the Redis databases of zkv for an import. The methods raise ZkvError.

    `state` has the lock of the import. With None, the keys are only read. As in a gateway, the cluster's time
    replaces that of the machine, until `close`.
    """

    def __init__(self, client: Client, address: str, timeout_s: float, state: StateRows | None = None) -> None:
        self._client, self._timeout_s = client, timeout_s
        time = ClusterTime(surroundings())
        run(client.ask, time.read_ms())
        self._name = b"" if state is None else state.name.encode()
        self._loop = asyncio.new_event_loop()
        self._async: AsyncClient = self._wait(connect_async(address, timeout_s=timeout_s))
        self._rows = ClusterRows(self._async) if state is None else _LockedRows(self._async, state)
        self._sweeper = Sweeper(self._async, self._rows)
        self._server = RedisServer(self._rows, 0, Channels(), new_worker=WorkerProcess)
        self._session = self._server.new_session(Wire(lambda _: None, lambda: True, lambda: None, "import"))
        self._thresholds = gc.get_threshold()
        gc.set_threshold(_YOUNG_OBJECTS)
        self._own_wall_s, machine.wall_s = machine.wall_s, lambda: time.now_ms() / 1_000

    def close(self) -> None:
        """Close the target's own connections, Lua workers and event loop.

        This also restores the garbage collector's thresholds. The client that was passed in stays open.
        """
        machine.wall_s = self._own_wall_s
        gc.set_threshold(*self._thresholds)
        self._server.lua.pool.close()
        self._wait(self._async.close())
        self._wait(self._loop.shutdown_asyncgens())
        self._loop.close()

    def _wait[T](self, work: Awaitable[T]) -> T:
        return self._loop.run_until_complete(work)

    async def _repeated[T](self, work: Callable[[], Awaitable[T]]) -> T:
        """Repeat work after temporary errors, until the import's timeout.

        The gateway's requests have a much shorter time limit, and all work of an import can safely be done twice.
        """
        until_s = None
        while True:
            try:
                return await work()
            except Unavailable, Timeout, Overloaded:
                until_s = until_s or self._loop.time() + self._timeout_s
                if self._loop.time() > until_s:
                    raise
            await asyncio.sleep(_PAUSE_S)

    def read(self, database: int, keys: Sequence[bytes]) -> list[Record]:
        """Read whole keys from zkv, and return a Record for each. That of an absent key has no content."""
        return read_records(self._client, database, keys)

    def existing(self, database: int, keys: Sequence[bytes]) -> list[bytes]:
        """Return the given keys that exist in zkv."""
        load = partial(self._rows.load, [RowAddress(database, r.metadata_key(key)) for key in keys])
        try:
            rows, now_ms = self._wait(self._repeated(load)).rows, r.now_ms()
        except RedisError:  # their values are too large for one load
            return self.existing(database, keys[: len(keys) // 2]) + self.existing(database, keys[len(keys) // 2 :])
        return [
            name[0] for metadata, row in rows.items() if row and (name := r.name_of(metadata.key, row.value, now_ms))
        ]

    def keys(self, database: int) -> Iterator[list[bytes]]:
        """Yield the names of all keys in batches, which can be empty."""
        start: bytes | None = b""
        while start is not None:
            names, start = self._wait(self._repeated(partial(self._names, database, start)))
            yield names

    async def _names(self, database: int, start: bytes) -> tuple[list[bytes], bytes | None]:
        async for page in scan_pages(self._async, table_name(database), start=start):
            now_ms = r.now_ms()
            return [name[0] for key, _, row in page.rows if (name := r.name_of(key, row, now_ms))], page.position
        return [], None

    def libraries(self) -> dict[bytes, bytes]:
        """Return the source text of each function library that zkv has, by the library's name."""
        return {library_name(source): source for source in load_functions(self._command(b"FUNCTION", b"DUMP"))}

    def set_library(self, name: bytes, source: bytes | None) -> str | None:
        """Load or replace a function library in zkv, or delete it if `source` is None.

        Returns None on success, or else the reason why zkv refuses it. A library is restored, because an export of zkv
        can have names that FUNCTION LOAD refuses.
        """
        words = (b"DELETE", name) if source is None else (b"RESTORE", dump_functions([source]), b"REPLACE")
        reply = self._command(b"FUNCTION", *words, may_fail=True)
        return str(reply) if isinstance(reply, hiredis.ReplyError) else None

    def _command(self, *words: bytes, may_fail: bool = False) -> Any:
        async def ask() -> Any:
            reader = hiredis.Reader()
            reader.feed(await self._session.handle(words))
            reply = reader.gets()
            if isinstance(reply, hiredis.ReplyError) and not (may_fail and str(reply).startswith("ERR")):
                raise Unavailable(str(reply))
            return reply

        return self._wait(self._repeated(ask))

    def write(self, records: Sequence[Record]) -> list[Record]:
        """Replace each key atomically with its record's content, or delete it if that is None.

        Returns the records that exceed a limit of zkv, with the reason as their content.
        """
        return self._wait(self._write_all(records))

    async def _write_all(self, records: Sequence[Record]) -> list[Record]:
        refused: list[Record] = []
        records = sorted(records, key=lambda one: (one.database, r.slot_of(one.key)))  # so a commit has few shards
        groups = [*_groups(records, lambda one: _size(cast(Content | None, one.content)), _COMMIT_KEYS)]
        for start in range(0, len(groups), _COMMITS_MAX):
            writes = [self._write(some, size) for some, size in groups[start : start + _COMMITS_MAX]]
            for result in await asyncio.gather(*writes, return_exceptions=True):
                if isinstance(result, BaseException):
                    raise result
                refused += result
        await self._sweeper.sweep_keys()
        return refused

    async def _write(self, records: Sequence[Record], size: int) -> list[Record]:
        try:
            if size > COMMIT_BYTES:
                await self._repeated(partial(self._write_large, *records))
            else:
                names = [(one.database, one.key) for one in records]
                await self._repeated(partial(self._commit, names, partial(_replace_all, records)))
        except RedisError as error:
            if "maximum" not in str(error):
                raise NotPossible(str(error).removeprefix("ERR zkv: "), advice="run the command again") from None
            if len(records) == 1:
                return [records[0]._replace(content=str(error).removeprefix("ERR "))]
            middle = len(records) // 2
            return await self._write(records[:middle], size) + await self._write(records[middle:], size)
        return []

    async def _write_large(self, record: Record) -> None:
        database, key, content, _ = record.at(r.now_ms())
        if content is None:
            await self._commit([(database, key)], lambda working_set: _replace(working_set, record, None))
            return
        if isinstance(content, bytes):
            address = RowAddress(database, r.metadata_key(key))
            row = await self._rows.large.upload(address, r.encode_string(b""), _pieces(content))
            string = stored_string(address, row) if isinstance(row, LargeValue) else content
            await self._commit([(database, key)], lambda working_set: _replace(working_set, record, string))
            return
        assert isinstance(content, Items)
        slot, names = r.slot_of(key), (b"zkv-import:%b:%x:%d" % (self._name, id(record), one) for one in count())
        unfinished = record._replace(key=next(name for name in names if r.slot_of(name) == slot), content=None)
        commit = partial(self._commit, [(database, unfinished.key), (database, key)])
        await commit(partial(_replace_all, [unfinished]))
        try:
            for part, items in enumerate(stored_lists(content)):
                start = 0
                for some, _ in _groups(items, item_bytes, len(items)):
                    await commit(partial(_append, unfinished, content, part, start, some))
                    start += len(some)
            await commit(partial(_rename, unfinished.key, record))
        finally:
            await commit(partial(_replace_all, [unfinished]))

    async def _commit(self, names: Sequence[tuple[int, bytes]], change: Callable[[WorkingSet], None]) -> None:
        """Load the keys `names` into a working set, apply `change` to it, and commit it, again after a conflict.

        Raises RedisError if the change exceeds a limit.
        """

        # As a coroutine, it runs without time slices. No other client waits here.
        async def run(working_set: WorkingSet) -> None:
            working_sets.append(working_set)
            change(working_set)

        working_sets, recent = list[WorkingSet](), RecentRows()
        used = UsedRows(recent, NewKeys(), ("", 0))
        used.want([RowAddress(database, r.metadata_key(key)) for database, key in names])
        attempts = Attempts[None](self._rows, recent, used, run, asyncio.Semaphore(), is_divisible=False)
        try:
            await attempts.result()
        except RedisError as error:
            if str(error).startswith("LOADING"):
                raise Overloaded(str(error).removeprefix("LOADING zkv: ")) from None
            raise
        finally:
            attempts.release()
            for working_set in working_sets:
                working_set.close()


def _size(content: Content | None) -> int:
    if not isinstance(content, Items):
        return len(content or b"")
    return sum([len(r.encode_page(some)) if len(some) < _FEW_ITEMS else item_bytes(some) for some in content.lists])


def _groups[T](items: Sequence[T], size_of: Callable[[T], int], count_max: int) -> Iterator[tuple[Sequence[T], int]]:
    """Divide items into runs for one commit each, with their size. Only a single item can exceed COMMIT_BYTES."""
    start = total = 0
    for at, size in enumerate(map(size_of, items)):
        if at > start and (total + size > COMMIT_BYTES or at - start == count_max):
            yield items[start:at], total
            start, total = at, 0
        total += size
    if items:
        yield items[start:], total


async def _pieces(string: bytes) -> AsyncIterator[bytes]:
    for start in range(0, len(string), limits.PIECE_BYTES):
        yield string[start : start + limits.PIECE_BYTES]


def _replace_all(records: Sequence[Record], working_set: WorkingSet) -> None:
    for record in records:
        content = cast(Content | None, record.content)
        value = collection_of(content) if isinstance(content, Items) else content
        _replace(working_set, record, value)


def _replace(working_set: WorkingSet, record: Record, value: Value | None) -> None:
    """Set the record's key in the working set to `value` with the record's expiry time, or delete it for None.

    This reads the old value, so that its pages are deleted and a delayed commit fails.
    """
    entry = working_set.entry(record.database, record.key)
    if value is not None:
        working_set.set(entry, value, record.expires_ms)
    elif entry.value is not None:
        working_set.delete(entry)


def _append(
    unfinished: Record, whole: Items, part: int, start: int, items: Sequence[Any], working_set: WorkingSet
) -> None:
    keys = Keys(working_set, unfinished.database, None)
    value = keys.open(unfinished.key, whole.kind)
    if isinstance(value, HashValue):
        value.now_ms = 0  # no field is deleted before all are there
    if len(value.paged_list(part)) != start or (part and len(value.lists[0]) != len(whole.lists[0])):
        raise Unavailable("a large key has expired or was changed while the import built it")
    if len(items) == 1 and not part and whole.kind in _VALUES_AT:
        items = [with_large_elements(items[0], _VALUES_AT[whole.kind])]
    value.lists[part].extend(items)
    value.extra = whole.extra
    keys.set(unfinished.key, value, working_set.now_ms + _UNFINISHED_MS)


def _rename(unfinished: bytes, record: Record, working_set: WorkingSet) -> None:
    keys = Keys(working_set, record.database, None)
    if keys.find(unfinished) is None:
        raise Unavailable("a large key has expired while the import built it")
    keys.rename(unfinished, record.key)
    _replace(working_set, record, keys.find(record.key))
