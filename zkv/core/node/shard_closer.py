"""Closes the shards of a table that is being dropped, and reports their commit records to the coordinator (rule 38)."""

from collections.abc import Iterator
from itertools import chain, islice
from typing import Final

from zkv.core.multiraft.multiraft import LocalReplica, MultiRaft
from zkv.core.protocol.drops import AWAITED_MAX, ClosedShard, ClosedShards
from zkv.core.protocol.messages import CloseShard
from zkv.core.raft.election import FOREVER_MS
from zkv.core.raft.messages import Entry, EntryKind
from zkv.core.raft.ready import EntryId
from zkv.core.raft.replica import Role
from zkv.core.shard.atomic_batch import AtomicGroup
from zkv.core.shard.records import decode_batch
from zkv.core.shard.state_machine import ShardStateMachine
from zkv.ids import ReplicaId, ShardId

_REPORT_MS: Final = 1_000  # between two reports of all closed shards
_TURN_MS: Final = 5
_SHARDS_MAX: Final = 100  # in one message


class ShardCloser:
    """The closed shards that one node leads, and those that it was ordered to close.

    A shard is reported when it is closed, when its last commit record has ended, and every second. The repetition needs
    no order, so a new leader of the shard and a coordinator with a recovered map both continue the drop.
    """

    def __init__(self, host: MultiRaft[ShardStateMachine]) -> None:
        self._host = host
        self._closing: dict[ShardId, EntryId | None] = {}  # with the CLOSE entry that this node has proposed
        self._with_commits: dict[ShardId, None] = {}  # closed shards whose last report had commit records
        self._without_commits: list[ReplicaId] = []  # see ClosedShards
        self._report_at_ms = 0

    def ordered(self, command: CloseShard) -> None:
        """Note the coordinator's order to close a shard, which `run` executes if this node is the leader.

        If the shard has lost its majority, the local replica is reported instead, provided that it cannot have commit
        records.
        """
        if not command.has_lost_majority:
            self._closing.setdefault(command.shard, None)
        elif (hosted := self._host.hosted.get(command.shard)) is not None and not _may_have_commits(hosted):
            self._without_commits.append(hosted.replica.id)

    def next_ms(self) -> int:
        """When `run` must be called at the latest. The heartbeats of the node cause enough turns for repetitions."""
        return self._host.now_ms + _TURN_MS if self._closing or self._with_commits else FOREVER_MS

    def run(self) -> list[ClosedShards]:
        """Propose the missing CLOSE entries, and return the reports on closed shards for the coordinator."""
        is_report_due = self._host.now_ms >= self._report_at_ms
        if not (is_report_due or self._closing or self._with_commits or self._without_commits):
            return []
        shards = [*self._newly_closed(), *self._newly_without_commits()]
        if is_report_due:
            self._report_at_ms = self._host.now_ms + _REPORT_MS
            shards = list(self._host.hosted)
        machines = [_machine_of_leader(self._host.hosted.get(shard)) for shard in shards]
        reports = [_report(machine) for machine in machines if machine is not None and machine.is_closed]
        self._with_commits.update((report.shard, None) for report in reports if report.commits)
        starts = range(0, len(reports), _SHARDS_MAX)
        messages = [ClosedShards(tuple(reports[start : start + _SHARDS_MAX])) for start in starts]
        if self._without_commits:
            messages.append(ClosedShards((), tuple(self._without_commits)))
            self._without_commits.clear()
        return messages

    def _newly_closed(self) -> Iterator[ShardId]:
        """Yield the shards of pending close orders that are closed by now, and propose a CLOSE entry for the others.

        An order is forgotten if this node does not lead the shard, or the shard is frozen. The coordinator repeats it.
        """
        for shard, proposed in list(self._closing.items()):
            hosted = self._host.hosted.get(shard)
            machine = _machine_of_leader(hosted)
            if hosted is None or machine is None or machine.merging.state.frozen is not None:
                del self._closing[shard]
            elif machine.is_closed:
                del self._closing[shard]
                yield shard
            elif proposed is None or proposed.term != hosted.replica.term or proposed.index <= machine.applied.index:
                entry = self._host.activate(hosted).propose(EntryKind.CLOSE, b"")
                self._closing[shard] = EntryId(entry.index, entry.term) if entry is not None else None

    def _newly_without_commits(self) -> Iterator[ShardId]:
        for shard in list(self._with_commits):
            machine = _machine_of_leader(self._host.hosted.get(shard))
            if machine is None or not machine.transactions.commits:
                del self._with_commits[shard]
                yield shard


def _machine_of_leader(hosted: LocalReplica[ShardStateMachine] | None) -> ShardStateMachine | None:
    return hosted.machine if hosted is not None and hosted.replica.role is Role.LEADER else None


def _may_have_commits(hosted: LocalReplica[ShardStateMachine]) -> bool:
    """Whether a recovery of the shard from this replica could give a commit record. It would apply the whole log."""
    machine, log = hosted.machine, hosted.replica.log
    if machine is None or hosted.installing or machine.transactions.commits or machine.merging.state.is_busy:
        return True
    return any(map(_may_add_commits, log.slice(machine.applied.index, log.last_index)))


def _may_add_commits(entry: Entry) -> bool:
    if entry.kind != EntryKind.BATCH:
        return entry.kind == EntryKind.ABSORB
    groups = [group for group in decode_batch(entry.payload) if isinstance(group, AtomicGroup)]
    return any(batch.participants for group in groups for batch in group.batches)


def _report(machine: ShardStateMachine) -> ClosedShard:
    own, commits = machine.descriptor, machine.transactions.commits
    participants = dict.fromkeys(chain.from_iterable([record.participants for record in commits.values()]))
    one_of_each_table = {participant.table: participant for participant in participants}
    awaited = tuple(dict.fromkeys([*islice(participants, AWAITED_MAX), *one_of_each_table.values()]))
    return ClosedShard(own.shard, own.table, own.start, own.end, own.membership.version, len(commits), awaited)
