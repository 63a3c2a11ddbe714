"""The first step of a drop: the table's shards are closed, and their commit records end (rule 38).

A commit record is the only proof that a transaction is committed. If it were deleted with its table, the other tables
of the transaction would discard their prepared writes. So each shard first applies an entry after which it refuses
writes, and its leader reports the commit records that are left. No time-out ends the wait for them, only an operator.

A shard that has lost a majority of its disks cannot be closed, but cannot commit either. The drop waits for it only if
a replica that is left may have a commit record, which a recovery of the shard would save.

The shards stay ACTIVE meanwhile, so their replicas are repaired as usual. The second step is in `drop.py`.
"""

from collections.abc import Iterator
from itertools import chain, islice
from typing import Final

from msgspec import structs

from zkv.core.coordinator.nodes.liveness import Liveness
from zkv.core.coordinator.state.state import CoordinatorState
from zkv.core.protocol.drops import AWAITED_MAX, ClosedShard, ClosedShards
from zkv.core.protocol.messages import CloseShard
from zkv.core.raft.messages import Member
from zkv.core.shard.descriptor import ShardDescriptor, ShardState, members_of
from zkv.core.shard.transactions.records import Participant
from zkv.core.shardmap.lost_disks import is_lost, needs_recovery
from zkv.core.shardmap.shard_map import is_live
from zkv.ids import ReplicaId, ShardId, TableId

_NAMED_MAX: Final = 5  # shards whose wait is described


class TableClosings:
    """Tracks the tables whose shards are being closed, and decides when their replicas may be deleted.

    The reports of closed shards are kept only in memory, because the leaders of the shards repeat them.
    """

    def __init__(self, state: CoordinatorState, liveness: Liveness) -> None:
        self.gone: set[TableId] = set()  # dropped tables that cannot serve, even if the map still has them
        self._state = state
        self._liveness = liveness
        self._reports: dict[TableId, dict[ShardId, ClosedShard]] = {}
        self._without_commits: set[ReplicaId] = set()  # of shards that have lost their majority
        self._since_ms: dict[TableId, int] = {}  # when this coordinator first saw the table in this step
        self._basis: object = None  # the map that `_awaited` was computed for
        self._awaited: dict[TableId, dict[ShardId, ShardDescriptor]] = {}

    def clear(self) -> None:
        """Forget all reports."""
        self._reports.clear()
        self._without_commits.clear()
        self._since_ms.clear()
        self._basis = None

    def record(self, message: ClosedShards) -> bool:
        """Store a node's reports of closed shards and their commit records. Return whether any of them is new."""
        is_new = not self._without_commits.issuperset(message.without_commits)
        if is_new:
            self._without_commits.update(message.without_commits)
            self._basis = None
        awaited = self._awaited_by_table()
        for report in message.shards:
            info = self._state.map.shards.get(report.shard)
            if info is None or info.table != report.table or info.state == ShardState.DROPPING:
                continue
            reports = self._reports.setdefault(info.table, {})
            is_new = is_new or reports.get(info.shard) != report
            reports[info.shard] = report
            if info.table in awaited and self._is_finished(info):
                awaited[info.table].pop(info.shard, None)
        return is_new

    def tables(self) -> list[TableId]:
        """Return the tables whose shards are being closed."""
        return list(self._awaited_by_table())

    def forgotten_tables(self) -> list[TableId]:
        """The tables with a closed shard whose drop is not in the state, because the map was recovered meanwhile."""
        self._awaited_by_table()
        return [table for table in self._reports if table not in self._state.closed_tables]

    def waited_ms(self, table: TableId) -> int:
        """Return how long this coordinator has been waiting for the table's shards to close."""
        return self._liveness.now_ms - self._since_ms[table]

    def is_finished(self, table: TableId) -> bool:
        """Whether the drop awaits no more shards of this closing table, so that its replicas may be deleted."""
        return not self._awaited_by_table()[table]

    def orders(self) -> Iterator[tuple[Member, CloseShard]]:
        """Yield a CloseShard command, with its receiver, for each awaited shard that has not reported.

        The receiver is the leader, if one is known. If the shard has lost its majority, it is each remaining voter that
        may have commit records.
        """
        shard_map = self._state.map
        awaited = [shards.values() for shards in self._awaited_by_table().values()]
        for info in chain.from_iterable(awaited):
            if needs_recovery(shard_map, info):
                unknown = [voter for voter in self._voters_left(info) if voter.replica not in self._without_commits]
                yield from [(voter, CloseShard(info.shard, has_lost_majority=True)) for voter in unknown]
            elif self._report_of(info) is None and (leader := info.leader_member()) is not None:
                yield leader, CloseShard(info.shard)

    def wait_reason(self, table: TableId) -> str:
        """Return a text that says why the first few awaited shards hold up the table's drop. Empty: none does."""
        awaited = iter(self._awaited_by_table()[table].values())
        reasons = [self._shard_reason(info) for info in islice(awaited, _NAMED_MAX)]
        return "; ".join(reasons + (["further shards wait too"] if next(awaited, None) else []))

    def _awaited_by_table(self) -> dict[TableId, dict[ShardId, ShardDescriptor]]:
        """Return the shards that may still have or get commit records, for each table that is being closed."""
        shard_map = self._state.map
        basis = (shard_map, shard_map.version)
        if basis != self._basis:
            self._basis = basis
            if not self._state.closed_tables:
                self._without_commits.clear()
            self._reports = {table: reports for table, reports in self._reports.items() if self._has_shards(table)}
            self._awaited = {
                table: {info.shard: info for info in shard_map.shards_of(table) if not self._is_finished(info)}
                for table in self._state.closed_tables
                if self._has_shards(table)
            }
            self._since_ms = {table: self._since_ms.get(table, self._liveness.now_ms) for table in self._awaited}
        return self._awaited

    def _has_shards(self, table: TableId) -> bool:
        """Whether the table exists, and the deletion of its replicas has not begun."""
        shards = self._state.map.shards_of(table) if table in self._state.map.tables else ()
        return any(info.state != ShardState.DROPPING for info in shards)

    def _is_finished(self, info: ShardDescriptor) -> bool:
        """Whether the drop need not wait for this shard: it has reported that it is closed and has no commit records.

        A shard that has lost its majority is finished once all remaining voters report no records. So is a shard whose
        members are all lost.
        """
        report = self._report_of(info)
        if report is not None and not report.commits:
            return True
        if needs_recovery(self._state.map, info):
            return all(voter.replica in self._without_commits for voter in self._voters_left(info))
        return all(is_lost(self._state.map, member) for member in members_of(info))  # of a shard in creation

    def _voters_left(self, info: ShardDescriptor) -> list[Member]:
        return [voter for voter in info.membership.voters if not is_lost(self._state.map, voter)]

    def _report_of(self, info: ShardDescriptor) -> ClosedShard | None:
        """Return the shard's report, if it is valid for the range and the membership that the map shows.

        The membership matters because a shard that was recovered from one copy may be open again.
        """
        report = self._reports.get(info.table, {}).get(info.shard)
        if report is None or (report.start, report.end) != (info.start, info.end):
            return None
        return self._without_dropped_tables(report) if report.member_version >= info.membership.version else None

    def _without_dropped_tables(self, report: ClosedShard) -> ClosedShard:
        """Return the report without participants in dropped tables, which need no commit record.

        The node cannot always do this itself: it cannot tell a dropped table from one that its map lacks yet.
        """
        tables = self._state.map.tables
        awaited = tuple([one for one in report.awaited if one.table in tables and one.table not in self.gone])
        if len(awaited) == len(report.awaited):
            return report
        return structs.replace(report, commits=report.commits if awaited else 0, awaited=awaited)

    def _shard_reason(self, info: ShardDescriptor) -> str:
        report = self._report_of(info)
        if report is not None:
            count = "1 committed transaction" if report.commits == 1 else f"{report.commits} committed transactions"
            places = dict.fromkeys([self._place_of(participant) for participant in report.awaited[:AWAITED_MAX]])
            return f"shard {info.shard} has {count} with writes that are not yet applied in {' and '.join(places)}"
        return f"shard {info.shard}{self._outage(info)} has not reported whether it has committed transactions"

    def _place_of(self, participant: Participant) -> str:
        name = self._state.map.tables[participant.table].name
        info = self._state.map.locate(participant.table, participant.start)
        return f"shard {info.shard} of table {name}{self._outage(info)}" if info is not None else f"table {name}"

    def _outage(self, info: ShardDescriptor) -> str:
        if needs_recovery(self._state.map, info):
            return " (a majority of its disks is lost)"
        down = sorted(voter.node for voter in info.membership.voters if not is_live(self._state.map, voter))
        return f" (not up: {', '.join(down)})" if down else ""
