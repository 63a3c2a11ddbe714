"""Invariants that are checked after every turn of every node, and at the end of a run.

After every turn:

- Election safety: each term has at most one leader.
- Log matching: entries with equal index and term are equal, and so are their predecessors.
- Leader completeness: a new leader has all entries that were committed before.
- State machine safety: all replicas apply the same entry at an index, and only after a leader has committed it.
- A committed entry, and so every acknowledged write, is on the disks of a majority.
- At most one replica of a shard holds a lease, and no later term has committed an entry.
- Each epoch means the same range and membership on all replicas.
- Each operation is applied once (`exactly_once`).
- A Raft group never has fewer voters than at first, and removes no healthy replica too early (`replica_removal`).
- No follower misses a change of the shard map, and each key is in exactly one shard (`shard_map`).
- Gathered leaders do not oscillate (`gathered_leaders`).

At the end, all replicas and maps are equal, and all cluster changes are complete (`convergence`).

Not checked here: the results that clients see (`zkv.testing.checkers`), and different payloads with the same CRC-32.
"""

from collections.abc import Callable
from dataclasses import dataclass, field
from functools import partial
from zlib import crc32

from zkv.core.coordinator.admin.tables import dropping_tables
from zkv.core.coordinator.state.state import CoordinatorState
from zkv.core.multiraft.interfaces import StateMachine
from zkv.core.multiraft.multiraft import LocalReplica, MultiRaft
from zkv.core.protocol.coordinator_group import GROUP
from zkv.core.raft.eras import first_term_of_next_era
from zkv.core.raft.membership import decode_membership
from zkv.core.raft.messages import Entry, EntryKind, Member, Membership
from zkv.core.raft.ready import EntryId
from zkv.core.raft.replica import Replica, Role
from zkv.core.shard.descriptor import ShardState
from zkv.core.shard.recovery import RECOVERY_STEP
from zkv.core.shard.state_machine import ShardStateMachine
from zkv.ids import ReplicaId, ShardId
from zkv.lab.sim.checkers.coordinator_indexes import IndexChecker
from zkv.lab.sim.checkers.exactly_once import AppliedOnce
from zkv.lab.sim.checkers.gathered_leaders import GatheringChecker
from zkv.lab.sim.checkers.replica_removal import RemovalChecker
from zkv.lab.sim.checkers.shard_map import MapChecker
from zkv.lab.sim.environment.storage import SimulatedDataDir
from zkv.lab.sim.environment.world import InvariantViolation, World
from zkv.lab.sim.processes.client import SimClient
from zkv.lab.sim.processes.coordinator import SimCoordinator
from zkv.lab.sim.processes.node import SimNode

Server = SimNode | SimCoordinator

_CHECKED_ENTRIES = 200  # committed entries that are checked in a new leader's log


@dataclass(slots=True)
class _Seen:
    """One replica during one start of its process, as of its last checked turn."""

    facts: tuple[int, Role, int, int, EntryId]  # term, role, committed, applied, last
    voters: tuple[Member, ...] = ()
    empty: Replica | None = None  # the replica while it has no state: it may then be created again


@dataclass(slots=True)
class _ProcessRun:
    """What has been checked of one process since its latest start."""

    start: int
    checked_turn: int = 0  # all earlier turns of its host are checked
    seen: dict[ReplicaId, _Seen] = field(default_factory=dict)


@dataclass(slots=True)
class _Group:
    """What the checker has seen of one Raft group, on all its replicas."""

    voters: int  # the number of voters at the start; it may rise, but never falls below this (rule 11)
    leaders: dict[int, ReplicaId] = field(default_factory=dict)  # by term
    entries: dict[tuple[int, int], tuple[int, int, int]] = field(default_factory=dict)  # index, term -> content
    applied: dict[int, int] = field(default_factory=dict)  # index -> term
    # index -> its term, and the leader's term in which that was seen
    committed: dict[int, tuple[int, int]] = field(default_factory=dict)
    highest: int = 0
    first_commits: dict[int, int] = field(default_factory=dict)  # term -> time of its leader's first commit
    latest_commit: int = 0  # the latest of those terms
    was_in_map: bool = False  # a commit was checked while the coordinator's map had the shard
    durable: int = 0  # highest committed index that was found on a majority's disks
    # by node: number of its start, and the replica
    leading: dict[str, tuple[int, Replica]] = field(default_factory=dict)
    epochs: dict[int, tuple[int, Membership]] = field(default_factory=dict)  # membership version -> entry, members
    ranges: dict[int, tuple[bytes, bytes]] = field(default_factory=dict)  # range version -> start, end


class RaftInvariants:
    """Checks the invariants of this module after each turn of each registered server.

    It remembers what all replicas of each Raft group have done so far, and compares each change with that. A broken
    invariant raises InvariantViolation, which ends the run. `leaders_elected` counts the elections that it has seen.
    """

    def __init__(self, world: World, state: Callable[[], CoordinatorState]) -> None:
        """`state` returns the leading coordinator's state."""
        self.leaders_elected = 0
        self._world = world
        self._state = state
        self._nodes: dict[str, Server] = {}
        self._groups: dict[tuple[ShardId, int], _Group] = {}
        self._process_runs: dict[str, _ProcessRun] = {}  # the current start of each process
        self._once = AppliedOnce()
        self._removals = RemovalChecker(state, self._nodes)
        self.maps = MapChecker()
        self._indexes = IndexChecker()
        self.gathering: GatheringChecker | None = None  # if nodes share machines

    def add(self, node: SimNode) -> None:
        """Register a node, so that the invariants are checked after each of its turns."""
        self._nodes[node.name] = node
        node.watch = partial(self.after_turn, node)

    def add_coordinator(self, coordinator: SimCoordinator) -> None:
        """Register a coordinator, so that the invariants are checked after each of its turns and broadcasts."""
        self._nodes[coordinator.name] = coordinator
        coordinator.watch = partial(self.after_coordinator_turn, coordinator)
        coordinator.published = partial(self._published, coordinator)

    def map_lost(self) -> None:
        """Forget the coordinator group, because all coordinators have lost their disks and will found a new one."""
        self._groups.pop((GROUP, 0), None)
        self.maps.map_lost()

    def _published(self, coordinator: SimCoordinator, term: int) -> None:
        as_of_us = max(coordinator.read_us, coordinator.drained_us)
        self.maps.published(coordinator.name, term, self._world.now_us, as_of_us)

    def after_turn(self, node: SimNode) -> None:
        """Check the Raft invariants of a node's replicas, and its copy of the map. Raises InvariantViolation."""
        self._check_replicas(node, node.host)
        self.maps.follower((node.name, node.starts), node.node.follower.map)

    def after_coordinator_turn(self, coordinator: SimCoordinator) -> None:
        """Check a coordinator's replica, map, indexes and gathering of leaders. Raises InvariantViolation."""
        self._check_replicas(coordinator, coordinator.host)
        self.maps.coordinator(coordinator.name, coordinator.core.state.map)
        self._indexes.check(coordinator.name, coordinator.core.driver)
        if self.gathering is not None and coordinator.leads[0]:
            self.gathering.check((coordinator.name, coordinator.starts, coordinator.leads[1]), coordinator.core.driver)

    def _check_replicas[M: StateMachine](self, process: Server, host: MultiRaft[M]) -> None:
        run = self._process_runs.get(process.name)
        if run is None or run.start != process.starts:
            run = self._process_runs[process.name] = _ProcessRun(process.starts)
        since, run.checked_turn = run.checked_turn, host.turns
        for hosted in host.hosted.values():
            if hosted.turn < since:
                continue  # unchanged
            if _is_promoted(hosted):
                continue
            replica = hosted.replica
            facts = (replica.term, replica.role, replica.committed, replica.applied, replica.last)
            seen = run.seen.get(replica.id)
            if seen is None or (seen.empty is not None and seen.empty is not replica):
                seen = run.seen[replica.id] = _Seen((0, Role.FOLLOWER, 0, replica.start.index, replica.start))
            seen.empty = replica if hosted.machine is None else None
            if facts != seen.facts:
                self._check_replica(process, hosted, seen)
                seen.facts = facts
                seen.voters = replica.membership.voters
            if replica.role is Role.LEADER:
                self._check_lease(process, hosted)

    def after_client_turn(self, client: SimClient) -> None:
        """Raise InvariantViolation if the client's shard map has gone back or has missed a change."""
        self.maps.follower((client.name, client.starts), client.router.map_cache.map)

    def _check_replica[M: StateMachine](self, process: Server, hosted: LocalReplica[M], seen: _Seen) -> None:
        replica = hosted.replica
        voters = len(replica.membership.voters)
        group = self._groups.get(_group_of(hosted))
        if group is None:
            group = self._groups[_group_of(hosted)] = _Group(voters)
        if replica.membership.version and voters < group.voters:
            raise InvariantViolation(f"shard {hosted.shard}: {process.name} has only {voters} of {group.voters} voters")
        term, role, committed, applied, last = seen.facts
        if replica.term < term:
            raise InvariantViolation(f"{process.name}: the term of {hosted.shard} fell to {replica.term}")
        if replica.last != last or replica.term != term:
            self._check_entries(process, hosted, group, min(last.index, committed))
        group.leading.pop(process.name, None)
        if replica.role is Role.LEADER:
            group.leading[process.name] = (process.starts, replica)
            if role is not Role.LEADER or term != replica.term:
                self._check_leader(process, hosted, group)
        # A leader that applies its own removal is no longer the leader at the end of the turn in which it committed
        # that.
        led = role is Role.LEADER and replica.term == term and replica.removed
        if (led or replica.role is Role.LEADER) and replica.committed > committed:
            self._check_majority(process, hosted, group, seen)
        elif role is Role.LEADER and replica.committed > committed:
            self._missing_majority(hosted, group, seen)  # it committed and was deposed in the same turn
        if replica.committed > committed:
            self._record_commit(hosted, group, committed)
        if replica.applied > applied:
            self._check_applied(process, hosted, group, applied)
        if replica.membership.version:
            self._check_epoch(process, hosted, group)

    def _check_lease[M: StateMachine](self, process: Server, hosted: LocalReplica[M]) -> None:
        """If this leader holds a lease, raise InvariantViolation if another replica of its shard holds one too.

        It also raises if a later term had committed an entry before the leader's turn read the clock.
        """
        replica, group = hosted.replica, self._groups[_group_of(hosted)]
        if (len(group.leading) == 1 and group.latest_commit <= replica.term) or not replica.holds_lease():
            return
        for name, (starts, other) in group.leading.items():
            rival = self._nodes[name]
            alive = rival.alive and rival.starts == starts and other is not replica
            if alive and _holds_lease_now(process, replica) and _holds_lease_now(rival, other):
                own, others = f"{process.name} (term {replica.term})", f"{name} ({other.term})"
                raise InvariantViolation(f"shard {hosted.shard}: two leases are held, by {own} and {others}")
        commits = group.first_commits
        as_of_us = max(process.read_us, process.drained_us)
        later = [term for term, at_us in commits.items() if term > replica.term and at_us < as_of_us]
        if later:
            holds = f"{process.name} holds a lease of term {replica.term}"
            raise InvariantViolation(f"shard {hosted.shard}: {holds}, but later terms have committed: {later}")

    def _check_entries[M: StateMachine](
        self, process: Server, hosted: LocalReplica[M], group: _Group, first: int
    ) -> None:
        """Raise InvariantViolation if an entry after index `first` differs from its copy on another replica.

        By induction, it is enough to compare each entry's content and its predecessor's term.
        """
        replica = hosted.replica
        first = max(min(first, replica.last.index), replica.start.index)
        before = replica.term_at(first) or 0
        for entry in replica.suffix(first):
            content = (entry.kind, crc32(entry.payload), before)
            known = group.entries.setdefault((entry.index, entry.term), content)
            if known != content:
                message = f"shard {hosted.shard}: entry {entry.index} of term {entry.term} at {process.name}"
                raise InvariantViolation(f"{message} is {content}, but {known} on other nodes")
            before = entry.term

    def _check_leader[M: StateMachine](self, process: Server, hosted: LocalReplica[M], group: _Group) -> None:
        replica = hosted.replica
        self.leaders_elected += 1
        self._world.log(f"{process.name}: leads shard {hosted.shard} in term {replica.term}")
        other = group.leaders.setdefault(replica.term, replica.id)
        if other != replica.id:
            raise InvariantViolation(
                f"shard {hosted.shard}: replicas {other} and {replica.id} lead in term {replica.term}"
            )
        for index in range(max(group.highest - _CHECKED_ENTRIES, replica.start.index + 1), group.highest + 1):
            known = group.committed.get(index)
            if known is None or known[1] >= replica.term:
                continue
            has = replica.term_at(index)
            if has != known[0]:
                message = f"shard {hosted.shard}: {process.name} leads in term {replica.term} without entry {index}"
                raise InvariantViolation(f"{message} of term {known[0]}, which is committed (it has term {has})")

    def _check_majority[M: StateMachine](
        self, process: Server, hosted: LocalReplica[M], group: _Group, seen: _Seen
    ) -> None:
        """Check that committed entries are on the disks of a majority of the voters.

        A membership change takes effect in the turn that applies it, so either set of voters may have committed. The
        other replicas may also have applied the next change already, while this leader waits for its own flush. A voter
        removed by it has acknowledged the entry and then deleted its replica. A majority of the remaining voters is
        then enough. The same holds for replicas that were deleted after a merge or with their table.
        """
        replica = hosted.replica
        group.first_commits.setdefault(replica.term, self._world.now_us)
        group.latest_commit = max(group.latest_commit, replica.term)
        minorities = self._missing_majority(hosted, group, seen)
        if minorities:
            message = f"entry {replica.committed} of term {replica.term_at(replica.committed)}"
            holders = f"which is only on the disks of {' or '.join(minorities)}"
            raise InvariantViolation(f"shard {hosted.shard}: {process.name} committed {message}, {holders}")

    def _missing_majority[M: StateMachine](self, hosted: LocalReplica[M], group: _Group, seen: _Seen) -> list[str]:
        """If a majority has the committed entries on disk, record that and return an empty list.

        Otherwise describe, for each possible set of voters, which of them have the entries.
        """
        replica = hosted.replica
        index, term = replica.committed, replica.term_at(replica.committed)
        known = group.committed.get(index)
        if index <= group.durable and known is not None and known[0] == term:
            return []  # a later leader committed it there; replicas may have been deleted since, as after a merge
        minorities = []
        next_epoch = group.epochs.get(replica.membership.version + 1)
        deleting = self._is_being_deleted(hosted, group)
        for voters in (replica.membership.voters, seen.voters, next_epoch[1].voters if next_epoch is not None else ()):
            holders = [
                voter.node
                for voter in voters
                if self._on_disk(voter.node, voter.replica, index, term) or (deleting and self._is_deleted(voter))
            ]
            if len(holders) > len(voters) // 2:
                group.durable = max(group.durable, index)
                return []
            minorities.append(f"{holders} of {[voter.node for voter in voters]}")
        return minorities

    def _is_being_deleted[M: StateMachine](self, hosted: LocalReplica[M], group: _Group) -> bool:
        """Whether the shard's replicas are being deleted: after a merge, or because the table was dropped.

        A table can be dropped before any map has shown a shard that was created by a split.
        """
        tables, machine = self._state().map.tables, hosted.machine
        descriptor = self._state().map.shards.get(hosted.shard)
        if descriptor is not None:
            group.was_in_map = True
            return descriptor.state == ShardState.DROPPING
        if group.was_in_map or not isinstance(machine, ShardStateMachine):
            return group.was_in_map
        table = machine.descriptor.table
        return table not in tables or table in dropping_tables(self._state().map)

    def _on_disk(self, node: str, replica: ReplicaId, index: int, term: int | None) -> bool:
        """Whether the node's log has the entry or is compacted past it, on its current disk or on a lost one."""
        machine = self._nodes[node].machine
        return any(_holds(folder, replica, index, term) for folder in (machine.data_dir, *machine.lost_data_dirs))

    def _is_deleted(self, voter: Member) -> bool:
        """Whether the voter's node has deleted the replica and still has the same data directory."""
        folder = self._nodes[voter.node].machine.data_dir
        return folder.incarnation == voter.incarnation and voter.replica not in folder.expected_log.replicas

    def _record_commit[M: StateMachine](self, hosted: LocalReplica[M], group: _Group, before: int) -> None:
        replica = hosted.replica
        for index in range(max(before, replica.start.index) + 1, replica.committed + 1):
            term = replica.term_at(index)
            if term is None:
                continue
            known = group.committed.get(index)
            if known is None or known[1] > replica.term:
                group.committed[index] = (term, replica.term)
            if known is not None and known[0] != term:
                message = f"shard {hosted.shard}: entry {index} is committed with term {term}"
                raise InvariantViolation(f"{message} and with term {known[0]}")
        group.highest = max(group.highest, replica.committed)

    def _check_applied[M: StateMachine](
        self, process: Server, hosted: LocalReplica[M], group: _Group, before: int
    ) -> None:
        replica = hosted.replica
        entries: tuple[Entry, ...] = replica.suffix(before)
        for entry in entries:
            if entry.index > replica.applied:
                break
            known = group.applied.setdefault(entry.index, entry.term)
            if known != entry.term:
                raise InvariantViolation(f"{_applied(process, hosted, entry)}, others applied that of term {known}")
            if entry.index > group.durable:
                message = _applied(process, hosted, entry)
                raise InvariantViolation(f"{message}, which was never on the disks of a majority")
            self._once.check(process.name, hosted, entry)
            if entry.kind == EntryKind.MEMBERSHIP:
                members = decode_membership(entry.payload)
                _, former = group.epochs.get(members.version - 1, (0, None))
                if former is not None and members.version not in group.epochs and replica.role is Role.LEADER:
                    self._removals.check(hosted, former, members, entry)
                epoch = group.epochs.setdefault(members.version, (entry.index, members))
                if epoch != (entry.index, members):
                    message = _applied(process, hosted, entry)
                    raise InvariantViolation(f"{message}: it repeats epoch {members.version}, which was {epoch}")

    def _check_epoch[M: StateMachine](self, process: Server, hosted: LocalReplica[M], group: _Group) -> None:
        """Raise InvariantViolation if other replicas had other members or another key range in the same epoch."""
        members, machine = hosted.replica.membership, hosted.machine
        known = group.epochs.get(members.version)
        if known is not None and known[1] is not members and known[1] != members:
            raise InvariantViolation(f"shard {hosted.shard}: {process.name} has the members {members}, others {known}")
        if machine is not None:
            key_range = (machine.descriptor.start, machine.descriptor.end)
            agreed = group.ranges.setdefault(machine.descriptor.range_version, key_range)
            if agreed != key_range:
                raise InvariantViolation(f"shard {hosted.shard}: {process.name} has range {key_range}, others {agreed}")


def _is_promoted[M: StateMachine](hosted: LocalReplica[M]) -> bool:
    """Whether an operator has made the replica the only voter, and it has not applied that yet."""
    members, info = hosted.replica.membership, hosted.descriptor
    is_alone = len(members.voters) == 1 and hosted.replica.term >= first_term_of_next_era(0)
    return is_alone and info is not None and info.membership != members


def _group_of[M: StateMachine](hosted: LocalReplica[M]) -> tuple[ShardId, int]:
    """Each recovery by an operator begins a new Raft group."""
    return hosted.shard, hosted.replica.membership.version // RECOVERY_STEP


def _applied[M: StateMachine](process: Server, hosted: LocalReplica[M], entry: Entry) -> str:
    return f"shard {hosted.shard}: {process.name} applied entry {entry.index} of term {entry.term}"


def _holds_lease_now(process: Server, replica: Replica) -> bool:
    """Whether the replica would serve a read by its lease now."""
    now_ms = process.host.clock.peek(process.clock.now_ms())
    return now_ms is not None and replica.holds_lease_at(now_ms)


def _holds(folder: SimulatedDataDir, replica: ReplicaId, index: int, term: int | None) -> bool:
    held = folder.expected_log.replicas.get(replica)
    if held is None:
        return False
    place = index - held.start[0] - 1
    return place < 0 or (place < len(held.entries) and held.entries[place].term == term)
