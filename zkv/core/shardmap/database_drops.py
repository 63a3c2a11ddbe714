"""Detects that the table of a Redis database was created and dropped between two checks of the map (rule 67)."""

from collections import Counter
from collections.abc import Iterable
from typing import Final, NamedTuple

from zkv.core.formats.redis import is_redis_database
from zkv.core.shardmap.messages import MapDelta, TableInfo
from zkv.core.shardmap.shard_map import ShardMap

_LIFE_VERSIONS: Final = 3  # at least: a table is created, marked as dropping, and removed


class DatabaseLook(NamedTuple):
    """The state of a Redis database's table at one check, to compare with the next.

    `table` is its id, or 0 if there is none. `drops` rises whenever a table of this name may have been dropped.
    """

    table: int
    drops: int


class DatabaseDrops:
    """Counts the drops of Redis databases that one copy of the map has seen, or may have missed."""

    def __init__(self) -> None:
        self._by_name = Counter[str]()
        self._gaps = 0

    def look(self, shard_map: ShardMap, name: str) -> DatabaseLook:
        """Return the id of the Redis database's table and its count of drops, to compare with a later look."""
        info = shard_map.table(name)
        return DatabaseLook(0 if info is None else info.table, self._gaps + self._by_name[name])

    def before_delta(self, shard_map: ShardMap, delta: MapDelta) -> None:
        """Count the drops in a delta. Call it before the delta is applied, while the map has the names."""
        self._count(shard_map.tables[one] for one in delta.dropped_tables if one in shard_map.tables)

    def replaced(self, old: ShardMap, new: ShardMap) -> None:
        """Count the drops that a snapshot shows or may hide, when it replaces the map."""
        self._gaps += new.incarnation != old.incarnation or new.version - old.version >= _LIFE_VERSIONS
        self._count(info for table, info in old.tables.items() if table not in new.tables)

    def _count(self, dropped: Iterable[TableInfo]) -> None:
        self._by_name.update([info.name for info in dropped if is_redis_database(info.name)])
