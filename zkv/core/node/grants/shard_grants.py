"""The leases and reservations of one shard, and the writes that wait for them (rule 58).

A write waits before its proposal. If only its reply waited, the leader would show the new row while a holder shows the
old one.
"""

from typing import Final, NamedTuple

from zkv import limits
from zkv.core.multiraft.multiraft import LocalReplica, MultiRaft
from zkv.core.node.grants.changed_keys import (
    KEEPING_GRANTS,
    NAMING_KEYS,
    ChangedKeys,
    changed_by_entry,
    changed_by_groups,
)
from zkv.core.node.grants.lease import GrantCounts, Lease
from zkv.core.node.grants.reservation import ReservationCounts
from zkv.core.node.grants.shard_reservations import ShardReservations, Verdict
from zkv.core.node.pending_requests import PendingWrite, ReplyRoute
from zkv.core.node.pending_writes import PendingWrites
from zkv.core.raft.messages import EntryKind
from zkv.core.shard.commands import EFFECT_NONE, EFFECT_UNKNOWN, Reason, Rejected
from zkv.core.shard.grants.messages import ALL_KEYS, Invalidate
from zkv.core.shard.grants.reservations import Reserved
from zkv.core.shard.state_machine import ShardStateMachine

REPEAT_MS: Final = 50  # until an invalidation is sent again
_CLOSED_MS: Final = 2_000  # without leases after a revocation; the coordinator repeats its command several times
_REFUSED_MS: Final = 1_000  # without grants for the keys of a refused entry, until its proposer has tried again


class Line(NamedTuple):
    """Names a queue of waiting writes. Each client session has two: one waits for reservations, one for caches."""

    session: bytes
    is_for_reservations: bool


class WaitingWrites(NamedTuple):
    """The writes of one line, in order. The first one changes the keys `first`, and all of them `changed`.

    `urgent`: the one that may wait for reservations for the shortest time.
    """

    writes: list[PendingWrite]
    first: ChangedKeys
    changed: ChangedKeys
    urgent: PendingWrite


class ShardGrants:
    """The leases and reservations that one leader has given in one term, and the writes that wait for them.

    While there are leases, this object is the guard of the leader's log: `permits` sees each entry before it is
    appended.
    """

    def __init__(
        self,
        host: MultiRaft[ShardStateMachine],
        hosted: LocalReplica[ShardStateMachine],
        counts: GrantCounts,
        reservation_counts: ReservationCounts,
        pending: PendingWrites,
    ) -> None:
        assert hosted.machine is not None
        assert hosted.replica.leader_state is not None
        self.leases: dict[bytes, Lease] = {}  # by holder
        self.reservations = ShardReservations(host, hosted, reservation_counts, self._answer_reservation)
        self.waiting: dict[Line, WaitingWrites] = {}
        self.closed_until_ms = 0
        self._host = host
        self._hosted = hosted
        self._leader = hosted.replica.leader_state
        self._user_key = hosted.machine.user
        self._counts = counts
        self._reservation_counts = reservation_counts
        self._pending = pending
        self._unapplied: dict[int, ChangedKeys] = {}  # by index
        self._refused: ChangedKeys | None = None  # of the last entry that the guard has refused
        self._refused_until_ms = 0

    def _answer_reservation(self, route: ReplyRoute, reply: Reserved) -> None:
        """A user with a right on one tenant reads the rows by a further request, which is checked (rule 123)."""
        is_withheld = reply.rows and self._pending.has_tenant_rights(route)
        self._pending.answer(route, Reserved(reply.id, reply.is_held) if is_withheld else reply)

    @property
    def is_leading(self) -> bool:
        """Whether the replica still leads in the term of these leases."""
        return self._hosted.replica.leader_state is self._leader and not self._hosted.destroyed

    def add(self, lease: Lease) -> None:
        """Begin a lease."""
        self.leases[lease.holder] = lease
        self._leader.guard = self

    def end(self, lease: Lease) -> None:
        """End a lease that is released or has expired."""
        lease.end()
        del self.leases[lease.holder]
        if not self.leases:
            self._leader.guard = None
            if self.is_leading:
                self._host.activate(self._hosted)  # a leader transfer may have waited

    def permits(self, kind: EntryKind, payload: bytes) -> bool:
        """Whether the entry may be proposed now. If it changes granted keys, ask their holders to release them.

        An entry of a kind in neither KEEPING_GRANTS nor NAMING_KEYS is always refused, and all leases are revoked.
        """
        if kind in KEEPING_GRANTS:
            return True
        if kind not in NAMING_KEYS:
            self.revoke()
            return False
        changed = changed_by_entry(kind, payload, self._user_key)
        if not self._invalidate(changed):
            return True
        self._refused, self._refused_until_ms = changed, self._host.now_ms + _REFUSED_MS
        return False

    def revoke(self) -> None:
        """Ask all holders to end their leases, and give no new ones for a while."""
        self.closed_until_ms = self._host.now_ms + _CLOSED_MS
        self.revoke_leases()

    def revoke_leases(self) -> None:
        """Ask all holders to end their leases."""
        for lease in self.leases.values():
            if not lease.is_revoked:
                lease.is_revoked = True
                self._send(lease, ALL_KEYS)

    def admit(self, writes: list[PendingWrite]) -> list[PendingWrite]:
        """Return the writes that can be proposed. The others wait, or are refused."""
        admitted: list[PendingWrite] = []
        reservations = self.reservations
        for write in writes:
            group, changed = write.group, changed_by_groups((write.group,))
            own = reservations.own_of(group) if reservations.held else None
            verdict = reservations.judge(write, changed, own) if reservations.held else Verdict.PASS
            if verdict is Verdict.REFUSE:
                effect = EFFECT_UNKNOWN if group.retry else EFFECT_NONE
                self._pending.finish(
                    write, Rejected(group.id, Reason.OVERLOADED, effect, reservations.refusal(changed))
                )
                continue
            is_granted, is_reserved = self._invalidate(changed), verdict is Verdict.WAIT
            line = self._line_ahead(group.client, changed, is_of_holder=own is not None) if self.waiting else None
            if line is not None or is_granted or is_reserved:
                cause = "reservation" if is_reserved else "read_cache" if is_granted else "earlier_write"
                self._pending.latencies.note_wait(write, cause)
                self._wait(line or Line(group.client, is_reserved), write, changed)
                continue
            admitted.append(write)
            if own is not None:
                reservations.proposed(own, group)
        return admitted

    def take_unblocked(self) -> list[PendingWrite]:
        """Remove the writes of each line whose first write need not wait. They must be admitted again."""
        writes: list[PendingWrite] = []
        for line, held in list(self.waiting.items()):
            if self.is_leading and self._is_blocked(line, held):
                continue
            writes += self.waiting.pop(line).writes
            if line.is_for_reservations:
                self._reservation_counts.waited_ms += sum([self._host.now_ms - one.arrived_ms for one in held.writes])
        return writes

    def give_reservations(self) -> None:
        """Serve the requests for reservations. Call it only while all accepted writes are proposed or wait here."""
        self.reservations.give([held.changed for held in self.waiting.values()])
        if self.reservations.settling:
            self.reservations.settle(self._host.effects.changes)

    def coming_changes(self) -> list[ChangedKeys]:
        """Return the keys of all writes that wait or are in the log, and are not applied yet. They get no grant."""
        replica, known = self._hosted.replica, self._unapplied
        if replica.applied == replica.log.last_index and not self.waiting and self._refused is None:
            return []
        self._unapplied = {
            entry.index: known.get(entry.index) or changed_by_entry(entry.kind, entry.payload, self._user_key)
            for entry in replica.suffix(replica.applied)
        }
        if self._host.now_ms >= self._refused_until_ms:
            self._refused = None
        refused = [] if self._refused is None else [self._refused]
        return [*self._unapplied.values(), *[held.changed for held in self.waiting.values()], *refused]

    def repeat(self, lease: Lease) -> None:
        """Send the invalidations again that the holder has not confirmed in time."""
        if self._host.now_ms - lease.sent_ms < REPEAT_MS:
            return
        if lease.is_revoked:
            self._send(lease, ALL_KEYS)
        elif lease.invalidated:
            self._send(lease, tuple(lease.invalidated))

    def _line_ahead(self, session: bytes, changed: ChangedKeys, *, is_of_holder: bool) -> Line | None:
        """The line of the session's earlier writes that this write must follow.

        Reservations can last long, and a gateway has one session for all its clients. So only writes to the same keys
        follow a write that waits for one. The commit of a holder never does, because that write may wait for it.
        """
        earlier = None if is_of_holder else self.waiting.get(Line(session, True))
        line = Line(session, earlier is not None and earlier.changed.overlaps(changed))
        return line if line in self.waiting else None

    def _wait(self, line: Line, write: PendingWrite, changed: ChangedKeys) -> None:
        held = self.waiting.get(line)
        if line.is_for_reservations:
            self._reservation_counts.waited_writes += 1
        elif held is None:
            self._counts.waited_writes += 1
        if held is None:
            held = self.waiting[line] = WaitingWrites([], changed, ChangedKeys(), write)
        elif self.reservations.due_ms(write) < self.reservations.due_ms(held.urgent):
            self.waiting[line] = held._replace(urgent=write)
        held.writes.append(write)
        held.changed.add(changed)

    def _is_blocked(self, line: Line, held: WaitingWrites) -> bool:
        if line.is_for_reservations:
            if held.urgent is not held.writes[0] and self._host.now_ms >= self.reservations.due_ms(held.urgent):
                return self.reservations.delays(held.urgent, held.changed)  # those before it go on too
            return self.reservations.delays(held.writes[0], held.first)
        return any(lease.keys_in(held.first) for lease in self.leases.values())

    def _invalidate(self, changed: ChangedKeys) -> bool:
        """Ask the holders of changed keys to release them. Returns whether there are any."""
        is_granted = False
        for lease in self.leases.values():
            keys = lease.keys_in(changed)
            if keys:
                is_granted = True
                self._ask_to_release(lease, sorted([key for key in keys if key not in lease.invalidated]))
        return is_granted

    def _ask_to_release(self, lease: Lease, keys: list[bytes]) -> None:
        if not keys or lease.is_revoked:
            return
        self._counts.invalidations += len(keys)
        lease.is_revoked = len(lease.invalidated) + len(keys) > limits.BATCH_OPERATIONS_MAX
        repeated_from_ms = lease.sent_ms if lease.invalidated else self._host.now_ms
        self._send(lease, ALL_KEYS if lease.is_revoked else tuple(keys))
        lease.invalidated.update(dict.fromkeys(keys, self._host.now_ms))
        lease.sent_ms = repeated_from_ms  # constant writes must not postpone the repetition of a lost invalidation

    def _send(self, lease: Lease, keys: tuple[bytes, ...]) -> None:
        lease.sent_ms = self._host.now_ms
        self._pending.answer(lease.route, Invalidate(0, self._hosted.shard, keys))
