"""One connection's access to the databases outside an execution, as for KEYS, SCAN, FLUSHDB and WATCH."""

from collections.abc import Awaitable, Callable, Sequence
from typing import Final

from zkv.errors import ZkvError
from zkv.gateway.redis.cluster.pubsub import Relay
from zkv.gateway.redis.engine.error_replies import error_reply
from zkv.gateway.redis.engine.executor import Executor
from zkv.gateway.redis.engine.rights import Rights
from zkv.gateway.redis.engine.watched_keys import versions_to_watch
from zkv.gateway.redis.model.key_names import Names
from zkv.gateway.redis.model.key_scan_cursors import next_keys, sample_keys
from zkv.gateway.redis.model.row_store import RowAddress, Rows
from zkv.gateway.redis.model.scan_places import KeyPage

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

    async def _read[T](self, database: int, read: Callable[[Rows], Awaitable[T]]) -> T:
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
        rows, recent = self._executor.rows, self._executor.recent
        self._rights.require_read(database)
        try:
            for start in range(0, len(addresses), _MARKERS_MAX):
                some = addresses[start : start + _MARKERS_MAX]
                versions |= await versions_to_watch(rows, recent, self._rights, database, some)
                self._rights.require_read(database)
        except ZkvError as error:
            raise error_reply(error.with_effect("none")) from error  # a marker changes no key
        return versions
