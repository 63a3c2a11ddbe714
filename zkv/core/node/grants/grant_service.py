"""Gives leases and grants to read caches (rule 58), and reservations to transactions, and ends them.

A node without holders has no work here.
"""

from collections.abc import Callable, Hashable
from typing import Final

from zkv import limits
from zkv.core.multiraft.multiraft import LocalReplica, MultiRaft
from zkv.core.node.grants.changed_keys import ChangedKeys, changed_by_groups
from zkv.core.node.grants.earlier_leases import EarlierLeases
from zkv.core.node.grants.lease import GrantCounts, Lease
from zkv.core.node.grants.reservation import ReservationCounts
from zkv.core.node.grants.shard_grants import REPEAT_MS, ShardGrants
from zkv.core.node.pending_requests import PendingWrite, ReplyRoute
from zkv.core.node.pending_writes import PendingWrites
from zkv.core.node.shard_clocks import ShardClocks
from zkv.core.raft.election import FOREVER_MS
from zkv.core.shard.commands import Values
from zkv.core.shard.grants.messages import (
    CachedRead,
    Granted,
    ReleaseGrants,
    Renewed,
    RenewLease,
    RenewWithHits,
    WantsHits,
)
from zkv.core.shard.grants.reservations import (
    AGE_CLOCK_MS_MAX,
    AgeClock,
    CompareAgeClock,
    EndReservation,
    RenewReservation,
    Reserve,
    Reserved,
)
from zkv.core.shard.key_layout import FLAGS_AT, HAS_EXPIRY, LARGE_HEADER, WriteBatch, expiry_of
from zkv.core.shard.state_machine import ShardStateMachine
from zkv.core.shares import Overflow
from zkv.ids import ReplicaId, ShardId

_TTL_MS_MIN: Final = 100  # of a granted row
_NEW_BYTES_MAX: Final = 16 * 1024  # of the writes that a cached read searches for its keys; with more, it gets no grant

Hosted = LocalReplica[ShardStateMachine]


class GrantService:
    """Keeps the cache leases and the reservations of all shards of one node.

    The invariant: no granted key changes before its holder has released it, or its lease has ended (rule 58).

    `shards` has the shards with a lease, a reservation or a recent revocation. `settling` has the shards in which
    requests for reservations wait for entries to be applied. `run` must be called at `due_ms`; 0 means at once.
    `resume` is called with the writes of one shard that need not wait any more.
    """

    def __init__(
        self,
        host: MultiRaft[ShardStateMachine],
        pending: PendingWrites,
        clocks: ShardClocks,
        resume: Callable[[list[PendingWrite]], None],
    ) -> None:
        self.shards: dict[ShardId, ShardGrants] = {}
        self.settling: dict[ShardId, ShardGrants] = {}
        self.due_ms = FOREVER_MS
        self.earlier = EarlierLeases(host)
        self._host = host
        self._pending = pending
        self._clocks = clocks
        self._resume = resume
        self._counts = GrantCounts()
        self._reservation_counts = ReservationCounts(Overflow(self._reserved_bytes))
        self._age_offset_ms = 0
        host.on_pause = self._paused

    def renew(self, hosted: Hosted, group: RenewLease, route: ReplyRoute) -> Renewed:
        """Open or extend a read cache's lease, at most to the end of the leader's own Raft lease.

        If no lease can be given now, the reply has 0 as the lease's number and duration.
        """
        replica, now_ms = self._host.activate(hosted), self._host.now_ms
        replica.wake()
        until_ms = replica.promise_lease() if self._may_renew(hosted, group.holder) and not route.node else 0
        if until_ms <= now_ms or (len(replica.membership.voters) <= 2 and not self.earlier.store_mark()):
            return Renewed(group.id, 0, 0)
        lease = self._lease_of(hosted, group.holder, route)
        if lease.invalidated:  # a holder that renews and does not release must not delay a write for ever
            until_ms = max(now_ms, min(until_ms, next(iter(lease.invalidated.values())) + self._host.timing.lease_ms))
        if until_ms > now_ms:
            lease.end_ms = max(lease.end_ms, until_ms + limits.LEASE_DRIFT_MS)
        lease.route = route
        if isinstance(group, RenewWithHits) and hosted.machine is not None and hosted.machine.on_read is not None:
            hosted.machine.on_read(group.keys)
            return WantsHits(group.id, lease.number, until_ms - now_ms)
        return Renewed(group.id, lease.number, until_ms - now_ms)

    def grant(self, group: CachedRead, route: ReplyRoute, reply: Values) -> Values:
        """Add the grants to the reply of a read that has met no lock."""
        grants, queue = self.shards.get(group.shard), self._pending.queues.get(group.shard)
        lease = grants.leases.get(group.holder) if grants is not None and grants.is_leading else None
        if grants is None or lease is None or lease.is_revoked or route.node:
            return reply
        coming = grants.coming_changes()
        if queue is not None and queue.new:
            if queue.new_bytes > _NEW_BYTES_MAX:
                return reply
            coming.append(changed_by_groups([write.group for write in queue.new]))
        granted = [
            _can_be_cached(row) and not (coming and _covers(coming, key)) and lease.grant(key, group.serial)
            for key, row in zip(group.keys, reply.rows, strict=True)
        ]
        return Granted(reply.id, reply.rows, reply.stale_ms, lease.number, tuple(granted))

    def release(self, group: ReleaseGrants) -> None:
        """End the grants that a holder has released, and resume the writes that waited for them.

        A request without keys ends the whole lease, unless a later read has got a grant.
        """
        grants = self.shards.get(group.shard)
        lease = grants.leases.get(group.holder) if grants is not None else None
        if grants is None or lease is None:
            return
        if group.keys:
            lease.release(group.keys, group.serial)
        elif lease.top_serial <= group.serial:
            grants.end(lease)
        self._resume_unblocked(grants)

    def reserve(self, hosted: Hosted, group: Reserve, route: ReplyRoute) -> None:
        """Let a request for a reservation join the queue of a shard that this node leads."""
        grants = self._grants_of(hosted)
        if not grants.is_leading:
            self._pending.answer(route, Reserved(group.id, False))
            return
        self._host.activate(hosted).wake()
        grants.reservations.add(group, route)
        self.serve(hosted.shard)

    def end_reservation(self, group: EndReservation) -> None:
        """End a reservation now, or with the commit that follows."""
        grants = self.shards.get(group.shard)
        if grants is not None:
            grants.reservations.end(group)
            if not group.first:
                self.serve(group.shard)

    def renew_reservation(self, group: RenewReservation) -> None:
        """Extend a reservation, and refuse the writes that wait for it."""
        grants = self.shards.get(group.shard)
        if grants is not None:
            grants.reservations.renew(group.holder)
            self.serve(group.shard)

    def compare_age_clock(self, group: CompareAgeClock) -> AgeClock:
        """Advance the node's age clock to the client's, and return it."""
        now_ms = self._host.now_ms
        self._age_offset_ms = max(self._age_offset_ms, min(group.now_ms, AGE_CLOCK_MS_MAX) - now_ms)
        return AgeClock(group.id, now_ms + self._age_offset_ms)

    def serve(self, shard: ShardId) -> None:
        """Resume the shard's writes that need not wait any more, and then give the next reservations.

        The caller calls it again after it has proposed the shard's writes.
        """
        grants = self.shards[shard]
        has_resumed = self._resume_unblocked(grants)
        if grants.reservations.is_empty and not has_resumed:
            return
        queue = self._pending.queues.get(shard)
        if grants.is_leading and (queue is None or not queue.new):
            grants.give_reservations()
        if grants.reservations.settling:
            self.settling[shard] = grants
        if has_resumed or grants.reservations.next_ms() < self.due_ms:
            self.due_ms = 0

    def applied(self, changes: WriteBatch) -> None:
        """The turn has applied these changes: reply to the requests for reservations that waited for them."""
        for shard, grants in list(self.settling.items()):
            if grants.is_leading:
                grants.reservations.settle(changes)
            if not grants.reservations.settling:
                del self.settling[shard]

    def run(self) -> None:
        """End expired leases and reservations, and repeat invalidations."""
        now_ms = self._host.now_ms
        due_ms = now_ms + REPEAT_MS
        for shard, grants in list(self.shards.items()):
            if not grants.is_leading:
                grants.revoke_leases()
                grants.reservations.end_all()
            for lease in list(grants.leases.values()):
                if now_ms >= lease.end_ms:
                    grants.end(lease)
                else:
                    grants.repeat(lease)
                    due_ms = min(due_ms, lease.end_ms)
            grants.reservations.expire()
            self.serve(shard)
            due_ms = min(due_ms, grants.reservations.next_ms())
            is_closed = grants.is_leading and now_ms < grants.closed_until_ms
            if not (grants.leases or is_closed) and grants.reservations.is_empty:
                del self.shards[shard]
        self.due_ms = due_ms if self.shards else FOREVER_MS

    def revoke_all(self) -> None:
        """The rights of users have changed. Each holder needs a new lease, which checks its right."""
        for grants in self.shards.values():
            grants.revoke_leases()

    def delays_drop(self, replica: ReplicaId) -> bool:
        """Whether a replica of a dropped table must stay for now, because a holder may still serve its rows."""
        hosted = self._host.lifecycle.replica(replica)
        if hosted is None:
            return False
        grants = self.shards.get(hosted.shard)
        if grants is not None:
            grants.revoke()
        return self.earlier.may_exist or (grants is not None and bool(grants.leases))

    def figures(self) -> dict[str, float]:
        """Statistics for `status` commands and metrics."""
        counts, reserved, shards = self._counts, self._reservation_counts, self.shards.values()
        lines = [one for grants in shards for one in grants.waiting.items()]
        return {
            "cache_leases": sum([len(grants.leases) for grants in shards]),
            "cache_grants": sum(counts.by_holder.values()),
            "cache_grant_bytes": counts.size,
            "cache_granted": counts.granted,
            "cache_invalidations": counts.invalidations,
            "cache_waiting_writes": sum([len(held.writes) for line, held in lines if not line.is_for_reservations]),
            "cache_waited_writes": counts.waited_writes,
            "reservations": sum([len(grants.reservations.held) for grants in shards]),
            "reservations_waiting": sum([len(grants.reservations.waiting) for grants in shards]),
            "reservation_bytes": reserved.size,
            "reservations_given": reserved.given,
            "reservations_denied": reserved.denied,
            "reservations_expired": reserved.expired,
            "reservation_refused_commits": reserved.refused_commits,
            "reservation_waited_writes": reserved.waited_writes,
            "reservation_waited_s": reserved.waited_ms / 1_000,
        }

    def _reserved_bytes(self) -> list[tuple[Hashable, int]]:
        return [(one.route, one.size) for grants in self.shards.values() for one in grants.reservations.records()]

    def _may_renew(self, hosted: Hosted, holder: bytes) -> bool:
        grants = self.shards.get(hosted.shard)
        if grants is not None:
            if not grants.is_leading or self._host.now_ms < grants.closed_until_ms:
                return False
            if holder in grants.leases:
                return not grants.leases[holder].is_revoked
            if len(grants.leases) >= limits.HOLDERS_PER_SHARD_MAX:
                return False
        return True

    def _grants_of(self, hosted: Hosted) -> ShardGrants:
        grants = self.shards.get(hosted.shard)
        if grants is None:
            grants = ShardGrants(self._host, hosted, self._counts, self._reservation_counts, self._pending)
            self.shards[hosted.shard] = grants
            self.due_ms = min(self.due_ms, self._host.now_ms + REPEAT_MS)
        return grants

    def _lease_of(self, hosted: Hosted, holder: bytes, route: ReplyRoute) -> Lease:
        grants = self._grants_of(hosted)
        if holder not in grants.leases:
            grants.add(Lease(self._host.rng.randrange(1, 2**62), holder, route, self._counts))
        return grants.leases[holder]

    def _resume_unblocked(self, grants: ShardGrants) -> bool:
        writes = grants.take_unblocked() if grants.waiting else []
        if writes:
            self._resume(writes)
        return bool(writes)

    def _paused(self, elapsed_ms: int) -> None:
        """Extend all leases by a pause of this process, and keep it off the clocks of their shards.

        The node cannot tell a pause from a clock that jumped. After a jump, the holders would still use their grants.
        """
        for shard, grants in self.shards.items():
            for lease in grants.leases.values():
                lease.end_ms += elapsed_ms
            if grants.leases:
                self._clocks.skip(shard, elapsed_ms)


def _covers(changes: list[ChangedKeys], key: bytes) -> bool:
    return any(one.covers(key) for one in changes)


def _can_be_cached(row: bytes | None) -> bool:
    """Whether a row may be granted: it is no large value, and does not expire soon.

    `row` is in the form of a reply, with its remaining time.
    """
    if row is None:
        return True
    flags = row[FLAGS_AT]
    return not flags & LARGE_HEADER and not (flags & HAS_EXPIRY and expiry_of(row) < _TTL_MS_MIN)
