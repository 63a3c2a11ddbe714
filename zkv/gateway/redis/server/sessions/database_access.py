"""One connection's access to the databases outside an execution, as for KEYS, SCAN, FLUSHDB and WATCH."""

from collections.abc import Awaitable, Callable, Sequence
from typing import Final, TypeVar

from zkv.core.shard.commands import Put
from zkv.errors import ZkvError
from zkv.gateway.redis.cluster.pubsub import Relay
from zkv.gateway.redis.engine.executor import Executor, error_reply
from zkv.gateway.redis.engine.rights import Rights
from zkv.gateway.redis.model import rows as r
from zkv.gateway.redis.model.event_rows import EventLog
from zkv.gateway.redis.model.key_cursors import KeyPage, next_keys, sample_keys
from zkv.gateway.redis.model.key_listing import Names
from zkv.gateway.redis.model.row_store import RowAddress, Rows, StoredRow, version_of
from zkv.gateway.redis.protocol import limits

T = TypeVar("T")
_MARKERS_MAX: Final = 64  # the markers of one commit; a commit has at most so many shards


class Databases:
    """Reads and flushes databases for one client, without a working set. The methods raise RedisError.

    Each method checks the client's rights first. A read checks them again after it has waited for the cluster.
    """

    def __init__(self, executor: Executor, relay: Relay, rights: Rights) -> None:
        self._executor = executor
        self._relay = relay
        self._rights = rights

    async def names(self, database: int, wanted: Names) -> list[tuple[bytes, str]]:
        """Return (name, type) of the `wanted` keys of a database at one moment, and perhaps of others."""
        return await self._read(database, lambda rows: rows.names(database, wanted))

    async def scan(self, database: int, cursor: int, wanted: Names, count: int) -> KeyPage:
        """Return about `count` keys from a cursor of SCAN on, with the next cursor."""
        return await self._read(database, lambda rows: next_keys(rows, database, cursor, wanted, count))

    async def sample(self, database: int) -> list[bytes]:
        """Return some keys from a random hash slot on, from which RANDOMKEY picks one."""
        return await self._read(database, lambda rows: sample_keys(rows, database))

    async def count(self, database: int) -> int:
        """Count the keys of a database: of a small one at one moment, of a large one by the leaders' counts."""
        return await self._read(database, lambda rows: rows.count(database))

    async def _read(self, database: int, read: Callable[[Rows], Awaitable[T]]) -> T:
        self._rights.require_read(database)
        try:
            result = await read(self._executor.rows)
        except ZkvError as error:
            raise error_reply(error) from error
        self._rights.require_read(database)
        return result

    async def flush(self, databases: Sequence[int]) -> None:
        """Delete all keys of some databases."""
        for database in databases:
            self._rights.require_write(database)
        await self._executor.flush(databases)

    async def watch(self, database: int, addresses: Sequence[RowAddress]) -> dict[RowAddress, int]:
        """Return a version for each key of WATCH. Any later write of a key changes its version.

        For a key that does not exist, it writes a marker and returns that row's version. If the client may not write,
        or a gateway cannot read markers, the version is 0 instead.
        """
        versions: dict[RowAddress, int] = {}
        self._rights.require_read(database)
        try:
            for start in range(0, len(addresses), _MARKERS_MAX):
                versions |= await self._versions(database, addresses[start : start + _MARKERS_MAX])
                self._rights.require_read(database)
        except ZkvError as error:
            raise error_reply(error.with_effect("none")) from error  # a marker changes no key
        return versions

    async def _versions(self, database: int, addresses: Sequence[RowAddress]) -> dict[RowAddress, int]:
        """Read the versions of keys to watch. A key that does not exist gets a marker, if the client may write."""
        executor, versions = self._executor, dict[RowAddress, int]()
        while addresses:
            rows, now_ms = (await executor.rows.load(addresses)).rows, r.now_ms()
            executor.recent.loaded(rows)
            absent = {address: version_of(row) for address, row in rows.items() if _needs_marker(row, now_ms)}
            versions |= {address: 0 if address in absent else version_of(row) for address, row in rows.items()}
            if not absent or not await self._relay.all_know_markers() or not self._rights.may_use(database):
                break
            marker = r.encode_marker(now_ms + int(limits.WATCH_S * 1_000))
            markers = [(one.database, Put(one.key, marker)) for one in absent]
            events = EventLog(executor.rows.events.for_writes()).writes([one for one in absent if absent[one]])
            written = await executor.rows.commit(absent, [*markers, *events], in_parts=True)
            marked = {one: version for one, version in zip(absent, written or (), strict=False) if version}
            executor.recent.written({one: StoredRow(marker, version) for one, version in marked.items()})
            versions |= marked
            addresses = [one for one in absent if one not in marked]
        return versions


def _needs_marker(row: StoredRow | None, now_ms: int) -> bool:
    return row is None or r.state_of(row.value, now_ms) == r.EXPIRED
