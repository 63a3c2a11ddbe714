"""Counts the requests of a node's own clients. A forwarded request counts at the node that has received it first."""

from collections import defaultdict
from collections.abc import Sequence
from typing import Final

import msgspec

from zkv.core.load.ledger import Amounts, Load, RecentLoad, Source
from zkv.core.node.clients.connection_owners import ConnectionOwners
from zkv.core.node.stats.request_latencies import RequestLatencies
from zkv.core.shard.changefeed.messages import ReadChanges
from zkv.core.shard.grants.messages import ReleaseGrants
from zkv.core.shard.request_groups import Group, GroupReply, requests_in
from zkv.core.shard.waiting.messages import WaitForChange
from zkv.core.shardmap.map_follower import MapFollower
from zkv.ids import ShardId

TALLIES_MAX: Final = 4_096
OPEN_MAX: Final = 32_768
_UNTIMED: Final = (WaitForChange, ReadChanges, ReleaseGrants)  # they wait on purpose, or have no reply
_encode: Final = msgspec.msgpack.Encoder().encode


class Tally:
    """The fields of `Amounts`, for one connection and shard."""

    __slots__ = ("busy_s", "delayed_s", "requests", "size")

    def __init__(self) -> None:
        self.requests = 0
        self.size = 0
        self.busy_s = 0.0
        self.delayed_s = 0.0


class LoadMeter:
    """Counts by connection and shard in `tallies`, which is cheap. `settle` later finds their owners and tables.

    Gateways report the load of their clients themselves, so here they count only in the totals of the tables.
    Times are by the clock of `latencies`.
    """

    def __init__(
        self, owners: ConnectionOwners, follower: MapFollower, latencies: RequestLatencies, now_s: float
    ) -> None:
        self.tallies: defaultdict[tuple[bytes, ShardId], Tally] = defaultdict(Tally)
        self._owners = owners
        self._follower = follower
        self._latencies = latencies
        self._recent = RecentLoad(now_s)
        self._tables: dict[str, Amounts] = {}  # since the start of the process
        # The shard and the start of each request without a reply, by connection and id. 0: its time does not count.
        self._open: dict[tuple[bytes, int], tuple[ShardId, float]] = {}

    def begin(self, origin: bytes, group: Group) -> None:
        """Count a request group that this turn begins."""
        tally = self.tallies[origin, group.shard]
        tally.requests += requests_in(group)
        tally.size += len(_encode(group))
        began_s = 0.0 if isinstance(group, _UNTIMED) else self._latencies.turn_began_s
        self._open[origin, group.id] = (group.shard, began_s)

    def replied(self, origin: bytes, replies: Sequence[GroupReply], size: int, now_s: float) -> None:
        """Count the replies of a frame with `size` bytes, and the time of their requests."""
        for reply in replies:
            begun = self._open.pop((origin, reply.id), None)
            if begun is not None:
                shard, began_s = begun
                tally = self.tallies[origin, shard]
                tally.size += size if len(replies) == 1 else len(_encode(reply))
                if began_s:
                    tally.busy_s += now_s - began_s

    @property
    def is_full(self) -> bool:
        """Whether `settle` must free memory now."""
        return len(self.tallies) > TALLIES_MAX or len(self._open) > OPEN_MAX

    def settle(self) -> None:
        """Move the tallies to their owners and tables. The process calls this each second, and when `is_full`."""
        for (origin, shard), tally in self.tallies.items():
            owner, table = self._owners.keep_active(origin), table_name(self._follower, shard)
            amounts = Amounts(tally.requests, tally.size, tally.busy_s, tally.delayed_s)
            self._tables[table] = amounts.plus(self._tables[table]) if table in self._tables else amounts
            if not owner.is_gateway:
                self._recent.present.add(Source(owner.user, owner.host, owner.program, table, "zkv"), amounts)
        self.tallies.clear()
        self._recent.advance(self._latencies.turn_began_s)
        if len(self._open) > OPEN_MAX:  # some requests never get a reply
            self._open = dict(list(self._open.items())[-OPEN_MAX // 2 :])
        shard_map = self._follower.map
        if shard_map is not None and len(self._tables) > len(shard_map.tables):
            self._tables = self.by_table()

    def report(self) -> list[Load]:
        """Return the recent load by owner."""
        self.settle()
        return self._recent.report(self._latencies.turn_began_s)

    def by_table(self) -> dict[str, Amounts]:
        """Return the settled totals of the tables that exist."""
        shard_map = self._follower.map
        if shard_map is None:
            return {}
        return {name: sums for name, sums in self._tables.items() if name in shard_map.tables_by_name}


def table_name(follower: MapFollower, shard: ShardId) -> str:
    """Return the name of the shard's table, or "" if the map lacks it."""
    shard_map = follower.map
    info = shard_map.shards.get(shard) if shard_map is not None else None
    table = shard_map.tables.get(info.table) if shard_map is not None and info is not None else None
    return table.name if table is not None else ""
