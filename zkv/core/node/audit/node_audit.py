"""Logs what the requests at one node do to tenants. A node has this part only if it has an audit log."""

from collections.abc import Sequence
from typing import Final, NamedTuple

from zkv.core.formats import apps, tenants
from zkv.core.multiraft.multiraft import MultiRaft
from zkv.core.node.app_rights.catalogue_index import value_in
from zkv.core.node.audit.reach import Reach
from zkv.core.node.audit.tenant_log import Actor, Change, TenantLog, Write, change_in, id_of, target_of
from zkv.core.node.pending_requests import ReplyRoute
from zkv.core.node.pending_writes import PendingWrites
from zkv.core.protocol.audit_events import Outcome
from zkv.core.raft.replica import Role
from zkv.core.shard.atomic_batch import CHANGING_ROWS, AtomicGroup
from zkv.core.shard.commands import Deleted, Failed, Result
from zkv.core.shard.key_layout import unpack_row
from zkv.core.shard.request_groups import Group, WritingGroup, sequences_of
from zkv.core.shard.state_machine import ShardStateMachine
from zkv.core.shard.transactions.records import TransactionId
from zkv.core.shardmap.map_follower import MapFollower
from zkv.core.shardmap.partitioner import after_prefix
from zkv.ids import ShardId

WAITING_MAX: Final = 5_000  # changes without an outcome; the oldest one is then logged as unknown
NAMES_MAX: Final = 50_000
WAIT_MS: Final = 60_000  # for the outcome of a change, after the deadline of its request
_SCAN_MS: Final = 1_000  # a partition's tenant rows are read at most this often, whichever IDs clients send

_Key = tuple[ShardId, bytes, int, bytes]  # of a change: its shard, client, sequence number and row


class _Waiting(NamedTuple):
    """A change without an outcome. `transaction` is set once a transaction over several shards has prepared it."""

    actor: Actor
    change: Change
    until_ms: int
    transaction: TransactionId | None = None


class NodeAudit:
    """Gets each request group of a client, and logs first accesses and the changes of tenant rows.

    Both are logged before they are served. The leader logs a change again when it has applied it, and `waiting` has it
    until then. No outcome comes from a reply, because a client chooses the ids by which replies are told apart.
    """

    def __init__(
        self, write: Write, host: MultiRaft[ShardStateMachine], follower: MapFollower, pending: PendingWrites
    ) -> None:
        self.waiting: dict[_Key, _Waiting] = {}
        self._log = TenantLog(write, lambda: host.now_ms / 1_000)
        self._host = host
        self._follower = follower
        self._pending = pending
        self._names: dict[bytes, str] = {}  # by `data_prefix`
        self._scanned: set[str] = set()
        self._scans_end_ms = 0

    def note(self, group: Group, route: ReplyRoute, user: str, outcome: Outcome = Outcome.PERMITTED) -> None:
        """Log a request group that the node is about to submit, or has refused for a missing right."""
        if self._is_of_other_table(group.shard):
            return
        reach = Reach()
        reach.add_group(group)
        if not (reach.subjects or reach.has_changes):
            return
        owner, hosted = self._pending.owners.of(route), self._host.hosted.get(group.shard)
        actor, machine = Actor(user, owner.host, owner.program, route.node), None if hosted is None else hosted.machine
        is_led = hosted is not None and hosted.replica.role is Role.LEADER
        if not is_led and outcome is Outcome.PERMITTED and isinstance(group, WritingGroup):
            outcome = Outcome.FORWARDED  # the leader checks the rights
        for subject in reach.subjects:
            if self._log.is_due((actor, subject, outcome)):
                self._access(actor, subject, outcome, machine)
        if reach.has_changes and isinstance(group, WritingGroup):
            self._note_changes(actor, group, outcome, machine)

    def _applied(self, group: WritingGroup, results: Sequence[Result]) -> None:
        """Log the waiting changes of a request group that this node has proposed and applied."""
        for sequence, operation, result in zip(sequences_of(group), group.operations, results, strict=True):
            key = (group.shard, group.client, sequence, getattr(operation, "key", b""))
            if key not in self.waiting or type(operation) not in CHANGING_ROWS:
                continue
            if isinstance(result, Failed) or (isinstance(result, Deleted) and not result.existed):
                self._end(key, Outcome.FAILED)
            elif (transaction := _preparing(group, sequence)) is not None:
                self.waiting[key] = self.waiting[key]._replace(transaction=transaction)
            else:
                self._end(key, Outcome.DONE)

    def run(self, *, is_last: bool = False) -> None:
        """Log the changes whose transaction has ended, or whose outcome is late. Call it between two turns."""
        for key, (_, change, until_ms, transaction) in list(self.waiting.items()):
            machine = None if transaction is None else self._machine_with(change.key)
            if machine and transaction not in machine.transactions.writers_in(change.key, change.key + b"\0"):
                is_done = id_of(value_in(machine, change.key)) == change.wanted
                self._end(key, Outcome.DONE if is_done else Outcome.FAILED)
            elif is_last or self._host.now_ms >= until_ms:
                self._end(key, Outcome.UNKNOWN)

    def _is_of_other_table(self, shard: ShardId) -> bool:
        """False for a shard that the map lacks: a new one, or a merged one whose rows are still pinned."""
        shard_map = self._follower.map
        if shard_map is None or (info := shard_map.shards.get(shard)) is None:
            return False
        table = shard_map.tables.get(info.table)
        return table is not None and table.name != apps.TABLE

    def _access(self, actor: Actor, subject: bytes, outcome: Outcome, machine: ShardStateMachine | None) -> None:
        """A tenant row stands for its tenant's `data_prefix`, so that both give one event."""
        if tenants.is_row_key(subject) and machine is not None and machine.descriptor.owns(subject):
            if not (tenant_id := id_of(value_in(machine, subject))):
                return
            self._log.remember((actor, subject, outcome))
            subject = self._learn(subject, tenant_id)
        self._log.access(actor, subject, outcome, self._name_of)

    def _note_changes(
        self, actor: Actor, group: WritingGroup, outcome: Outcome, machine: ShardStateMachine | None
    ) -> None:
        def present_id(key: bytes) -> str | None:
            return None if machine is None or outcome is Outcome.FORWARDED else id_of(value_in(machine, key))

        for sequence, operation in zip(sequences_of(group), group.operations, strict=True):
            if (change := change_in(operation, present_id)) is None:
                continue
            if outcome is not Outcome.PERMITTED:
                self._log.write(actor, change.action, change.target, outcome)
                continue
            if len(self.waiting) >= WAITING_MAX:
                self._end(next(iter(self.waiting)), Outcome.UNKNOWN)
            self._pending.on_applied = self._applied
            key = (group.shard, group.client, sequence, change.key)
            waiting = _Waiting(actor, change, self._host.now_ms + group.budget_ms + WAIT_MS)
            if (known := self.waiting.setdefault(key, waiting)) is waiting:
                self._log.write(actor, change.action, change.target, outcome)
            elif known[:2] != (actor, change):  # it is no retry
                self._log.write(actor, change.action, change.target, Outcome.UNKNOWN)

    def _end(self, key: _Key, outcome: Outcome) -> None:
        actor, change, _, _ = self.waiting.pop(key)
        if not self.waiting:
            self._pending.on_applied = None
        target = change.target
        if change.wanted and outcome is not Outcome.FAILED:
            target = target._replace(id=change.wanted)
            self._learn(change.key, change.wanted)
        self._log.write(actor, change.action, target, outcome)

    def _name_of(self, prefix: bytes) -> str:
        """Return the name of the tenant with this `data_prefix`, or "" if no replica at this node shows it."""
        if self._host.now_ms >= self._scans_end_ms:
            self._scanned, self._scans_end_ms = set(), self._host.now_ms + _SCAN_MS
        partition = apps.partition_of(prefix)
        if prefix not in self._names and partition and partition not in self._scanned:
            self._scanned.add(partition)
            rows = tenants.rows_prefix(partition)
            if (machine := self._machine_with(rows)) is not None:
                for key, row in machine.rows.in_range({}, rows, after_prefix(rows)):
                    self._learn(key, id_of(unpack_row(row).value))
        return self._names.get(prefix, "")

    def _learn(self, key: bytes, tenant_id: str) -> bytes:
        """Keep the name in the key of a tenant row, and return the tenant's `data_prefix`."""
        if len(self._names) >= NAMES_MAX:
            self._names.clear()
            self._scanned.clear()
        prefix = tenants.data_prefix(apps.partition_of(key) or apps.app_of(key), tenant_id)
        self._names[prefix] = target_of(key).name
        return prefix

    def _machine_with(self, key: bytes) -> ShardStateMachine | None:
        shard_map = self._follower.map
        table = None if shard_map is None else shard_map.tables_by_name.get(apps.TABLE)
        machines = [one.machine for one in self._host.hosted.values() if one.machine is not None]
        own = (one for one in machines if table and one.descriptor.table == table.table and one.descriptor.owns(key))
        return next(own, None)


def _preparing(group: WritingGroup, sequence: int) -> TransactionId | None:
    """Return the transaction over several shards for which this operation is only prepared, if there is one."""
    for batch in group.batches if isinstance(group, AtomicGroup) else ():
        if batch.commit_shard is not None and 0 <= sequence - batch.first < len(batch.operations):
            return batch.transaction(group.client)
    return None
