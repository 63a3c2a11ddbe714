"""The reservations of one shard: which holder gets its keys next, and which writes must wait for them (rule 74).

All shards order holders by their age. A holder waits for older ones, and takes the keys of younger ones. So no circle
of waits lasts. The younger transaction must then run again, so it first gets a short time to finish if no circle is in
sight.

A reservation ends with its holder's commit, or when its time is over. A write that has waited for a reservation goes
before the next holder. The keys then rest: they are not reserved again for as long as the write has waited. So writes
wait for at most half of the time. Only writes of clients wait. The leader's own entries and a transfer of the
leadership ignore reservations. The times grow with the distance, because an attempt takes many round trips.

A holder with long work can renew its reservation. Writes are then refused, because they cannot wait that long.

A write outside a transaction waits at the leader while its key is reserved. Later writes of the same client can
overtake it, unless they have one of its keys or meet a reservation themselves. The commit of another transaction is
first rejected with OVERLOADED and the key. Its client then either repeats the transaction with a reservation of its
own, or sends the commit again, which then waits.

Only a transaction on documents of one shard lets a younger holder finish, for up to a quarter of a reservation's time.
It does not if it holds keys itself and the younger one waits too.
"""

from collections.abc import Callable
from enum import Enum
from typing import Final

from zkv import limits
from zkv.core.link_waits import stretched_ms, wait_ms
from zkv.core.multiraft.multiraft import LocalReplica, MultiRaft
from zkv.core.node.grants.changed_keys import ChangedKeys
from zkv.core.node.grants.claims import Claims
from zkv.core.node.grants.reservation import Reservation, ReservationCounts, ReserveRequest, Rest
from zkv.core.node.grants.reserved_rows import meets_locks, rows_for_holder
from zkv.core.node.pending_requests import PendingWrite, ReplyRoute
from zkv.core.node.transactions.read_stamps import stamped_reservation
from zkv.core.raft.election import FOREVER_MS
from zkv.core.shard.atomic_batch import CONDITIONS, AtomicGroup, ExtendTtl, PartGroup
from zkv.core.shard.grants.reservations import RESERVED, EndReservation, Reserve, Reserved, shown_key
from zkv.core.shard.key_layout import WriteBatch
from zkv.core.shard.request_groups import WritingGroup
from zkv.core.shard.stamped_reads import (
    StampedReserve,
)
from zkv.core.shard.state_machine import ShardStateMachine
from zkv.core.shares import overflow_left

_LOCKS_MS: Final = 100  # the least wait of a reply for locks; their transaction may itself wait for this holder
_REFUSED_MAX: Final = 1_024


class Verdict(Enum):
    """What the reservations mean for a write."""

    PASS = 1
    WAIT = 2
    REFUSE = 3


class ShardReservations:
    """Gives the reservations of one shard, and judges the writes that meet them.

    A request is first in `waiting`, until no other holder has its keys. It is then in `settling`, until the entries
    that were in the log before it are applied, and gets its reply. `held` has the reservations by holder.
    """

    def __init__(
        self,
        host: MultiRaft[ShardStateMachine],
        hosted: LocalReplica[ShardStateMachine],
        counts: ReservationCounts,
        reply: Callable[[ReplyRoute, Reserved], None],
    ) -> None:
        self.held: dict[int, Reservation] = {}
        self.waiting: list[ReserveRequest] = []
        self.settling: list[ReserveRequest] = []
        self.write_wait_ms = limits.RESERVATION_MS
        self._rests: list[Rest] = []
        self._refused: dict[tuple[bytes, int, int], None] = {}  # the last commits that were refused
        self._renewable_ms = 0  # before this, no reservation gets its first renewal
        self._host = host
        self._hosted = hosted
        self._counts = counts
        self._reply = reply

    @property
    def is_empty(self) -> bool:
        """Whether nothing is reserved, asked for, or resting."""
        return not (self.held or self.waiting or self._rests) and self._host.now_ms >= self._renewable_ms

    def records(self) -> list[Reservation | ReserveRequest | Rest]:
        """Return all that counts against the limits."""
        return [*self.held.values(), *self.waiting, *self._rests]

    def next_ms(self) -> int:
        """When the next reservation or rest ends."""
        return min([one.end_ms for one in self.held.values()] + [one.end_ms for one in self._rests], default=FOREVER_MS)

    # Holders --------------------------------------------------------------------------------------------------------

    def add(self, group: Reserve, route: ReplyRoute) -> None:
        """Let a request wait for `give`, or deny it at once.

        If the node's limit of bytes, or the shard's limit of reservations or ranges, leaves no room, it is denied.
        """
        distance_ms = self._host.distance_ms
        self.write_wait_ms = stretched_ms(limits.RESERVATION_MS, distance_ms // 3)  # about 16 round trips
        request = ReserveRequest(group, route, self._host.now_ms, distance_ms)
        self._counts.size += request.size
        if self._has_room(request):
            self.waiting.append(request)
        else:
            self._deny(request)

    def end(self, group: EndReservation) -> None:
        """End the holder's reservation and deny its waiting requests.

        If the holder has a reservation and `group` names a commit, only record that commit.
        """
        reservation = self.held.get(group.holder)
        if reservation is not None and group.first:
            reservation.commit = (group.client, group.first)
            return
        if reservation is not None:
            self._end(reservation)
        self._deny_waiting(lambda request: request.group.holder == group.holder)

    def renew(self, holder: int) -> None:
        """Extend the holder's reservation, unless writes must first have the time that earlier renewals took."""
        own, now_ms = self.held.get(holder), self._host.now_ms
        if own is not None and (own.is_renewed or now_ms >= self._renewable_ms):
            own.is_renewed, own.end_ms = True, min(now_ms + limits.RESERVATION_RENEWAL_MS, own.last_ms)

    def end_all(self) -> None:
        """End all reservations and requests, because the replica does not lead any more."""
        for reservation in list(self.held.values()):
            self._end(reservation)
        self._deny_waiting(lambda request: True)
        self._end_rests(FOREVER_MS)
        self._renewable_ms = 0

    def expire(self) -> None:
        """End the reservations and requests whose time is over."""
        now_ms = self._host.now_ms
        for reservation in [held for held in self.held.values() if held.end_ms <= now_ms]:
            self._counts.expired += 1
            self._end(reservation)
        self._deny_waiting(lambda request: request.deadline_ms <= now_ms)
        self._end_rests(now_ms)

    def give(self, writes: list[ChangedKeys]) -> None:
        """Give each request its keys unless a holder, an older request or a waiting write needs them."""
        now_ms, ahead = self._host.now_ms, Claims()
        self._end_rests(now_ms)
        waiting, self.waiting = self.waiting, []
        waiting.sort(key=lambda asked: asked.age)
        blocked = {request.group.holder for request in waiting}
        for request in waiting:
            claims = request.claims
            is_resting = bool(self._rests) and any(rest.holds_off(claims) for rest in self._rests)
            is_new = request.group.holder not in self.held  # otherwise those ahead may be waiting for its holder
            if is_new and request.is_extension:  # the reservation has ended, or has not begun
                self._deny(request)
                continue
            is_behind = is_resting or (is_new and (ahead.excludes(claims) or any(map(claims.is_changed_by, writes))))
            if is_behind or not self._take(request, blocked):
                self.waiting.append(request)
            if not is_resting:
                ahead.add(claims)

    def settle(self, turn: WriteBatch) -> None:
        """Reply to the requests whose rows cannot change any more. `turn`: applied changes that the engine lacks."""
        replica, machine, now_ms = self._hosted.replica, self._hosted.machine, self._host.now_ms
        leader = replica.leader_state
        if leader is None or machine is None:
            return
        locks_ms = wait_ms(_LOCKS_MS, 2 * self._host.distance_ms)
        settling, self.settling = self.settling, []
        for request in settling:
            group = request.group
            is_locked = replica.applied >= request.index and meets_locks(machine, group)
            if replica.applied < request.index or (is_locked and now_ms < request.given_ms + locks_ms):
                self.settling.append(request)
                continue
            may_read = not is_locked and machine.merging.state.frozen is None and leader.takes_lease_read(now_ms)
            reply = Reserved(group.id, True, rows_for_holder(machine, group, turn) if may_read else ())
            if type(group) is StampedReserve:
                reply = stamped_reservation(self._host, machine, reply)
            self._counts.given += 1
            self._reply(request.route, reply)

    # Writes ---------------------------------------------------------------------------------------------------------

    def own_of(self, group: WritingGroup) -> Reservation | None:
        """The reservation of the holder whose commit this is."""
        commit = (group.client, group.first)
        for reservation in self.held.values():
            if reservation.commit == commit:
                return reservation
        return None

    def judge(self, write: PendingWrite, changed: ChangedKeys, own: Reservation | None) -> Verdict:
        """Decide on a write that is about to be proposed.

        A commit is refused once. Its client can then join the queue, which costs the holders nothing. If the client
        sends it again instead, it waits like any other write.
        """
        others = self._in_the_way(changed, own)
        if not others or all(
            type(operation) is ExtendTtl for operation in write.group.operations
        ):  # a renewal keeps the version
            return Verdict.PASS
        if own is not None and self._displace(others, own.age):
            return Verdict.PASS
        if own is not None:
            self._end(own)
        renewed = [other for other in others if other.is_renewed]
        for other in renewed:
            other.delays_since_ms = min(other.delays_since_ms, write.arrived_ms)
        if renewed or self._refuses_once(write.group):
            self._counts.refused_commits += 1
            return Verdict.REFUSE
        return Verdict.WAIT if self.delays(write, changed) else Verdict.PASS

    def refusal(self, changed: ChangedKeys) -> str:
        """The detail for a commit that `judge` has refused."""
        keys = [other.claims.first_changed(changed) for other in self._in_the_way(changed, None)]
        return RESERVED + shown_key(min(keys, default=b""))

    def delays(self, write: PendingWrite, changed: ChangedKeys) -> bool:
        """Whether the write must wait. If it has waited long enough, the reservations in its way end.

        They also end if an older request waits behind the write.
        """
        others, arrived_ms = self._in_the_way(changed, None), write.arrived_ms
        for other in others:
            other.delays_since_ms = min(other.delays_since_ms, arrived_ms)
        behind = [request.age for request in self.waiting if request.claims.is_changed_by(changed)]
        if behind and self._displace(others, min(behind)):
            return False
        if any(other.is_renewed for other in others):  # `judge` refuses it
            return False
        if self._host.now_ms < self.due_ms(write):
            return bool(others)
        for other in others:
            self._end(other)
        return False

    def due_ms(self, write: PendingWrite) -> int:
        """Return until when a write waits for reservations at most.

        A part of a transaction over several shards waits less, so that its locks in other shards do not time out.
        """
        group = write.group
        is_part = isinstance(group, AtomicGroup) and group.is_part
        most_ms = limits.RESERVATION_MS // 2 if is_part else self.write_wait_ms
        return write.arrived_ms + min(most_ms, group.budget_ms // 2)

    def proposed(self, own: Reservation, group: WritingGroup) -> None:
        """End the reservation because its holder's commit is proposed, unless `group` is one part of a large commit.

        Further parts follow such a part, so the client ends that reservation.
        """
        if type(group) is not PartGroup:
            self._end(own)

    # Internal -------------------------------------------------------------------------------------------------------

    def _has_room(self, request: ReserveRequest) -> bool:
        """Whether the client has room in the node's bytes, and in the shard's reservations and ranges.

        The limits of the shard bound the work for each write.
        """
        counts, route, most = self._counts, request.route, limits.RESERVATIONS_PER_SHARD_MAX
        bytes_max = limits.RESERVATION_BYTES_PER_NODE_MAX
        if not counts.overflow.admits(route, request.size, counts.size - request.size, bytes_max, self._host.now_ms):
            return False
        if len(self.held) + len(self.waiting) + len(self._rests) < most and not request.claims.ranges:
            return True
        ranges = [len(one.claims.ranges) for one in self.records()]
        own = [len(one.claims.ranges) for one in self.records() if one.route == route]
        if overflow_left(len(own), len(ranges), most) <= 0:
            return False
        return len(request.claims.ranges) <= max(overflow_left(sum(own), sum(ranges), most), 0)

    def _take(self, request: ReserveRequest, blocked: set[int]) -> bool:
        """Try to add the keys to the reservation of the request's holder. Return whether they were added.

        If all conflicting reservations are younger, they end. Otherwise the keys are not added. `blocked` has the
        holders that wait for keys.
        """
        now_ms, own = self._host.now_ms, self.held.get(request.group.holder)
        others = [held for held in self.held.values() if held is not own and held.claims.excludes(request.claims)]
        lets_finish = bool(others) and now_ms < request.displaces_ms
        if lets_finish and own is not None:
            lets_finish = blocked.isdisjoint([other.holder for other in others])
        if lets_finish or not self._displace(others, request.age):
            for other in others if request.claims.written else ():
                other.excludes_since_ms = min(other.excludes_since_ms, now_ms)
            return False
        if own is None:
            own = self.held[request.group.holder] = Reservation(request, now_ms)
        own.claims.add(request.claims)
        own.size += request.size
        if own.claims.written or own.excludes_since_ms == FOREVER_MS:  # a reader must not prolong a writer's wait
            own.end_ms = max(own.end_ms, min(now_ms + request.lasts_ms, own.last_ms))
        request.given_ms, request.index = now_ms, self._hosted.replica.log.last_index
        self.settling.append(request)
        return True

    def _displace(self, others: list[Reservation], age: tuple[int, int]) -> bool:
        """End these reservations if all of them are younger than this age."""
        if not all(age < other.age for other in others):
            return False
        for other in others:
            self._end(other)
        return True

    def _in_the_way(self, changed: ChangedKeys, own: Reservation | None) -> list[Reservation]:
        return [held for held in self.held.values() if held is not own and held.claims.is_changed_by(changed)]

    def _refuses_once(self, group: WritingGroup) -> bool:
        if group.retry or not isinstance(group, AtomicGroup):
            return False
        is_commit = group.is_part or not CONDITIONS.isdisjoint(map(type, group.operations))
        name = (group.client, group.first, group.last)
        if not is_commit or name in self._refused:
            return False
        self._refused[name] = None
        if len(self._refused) > _REFUSED_MAX:
            del self._refused[next(iter(self._refused))]
        return True

    def _end(self, reservation: Reservation) -> None:
        """End a reservation, and let its keys rest. Its requests without a reply wait for their keys again."""
        del self.held[reservation.holder]
        unanswered = [request for request in self.settling if request.group.holder == reservation.holder]
        if unanswered:
            self.settling = [request for request in self.settling if request.group.holder != reservation.holder]
            self.waiting += unanswered
        self._counts.size -= reservation.size - sum([request.size for request in unanswered])
        self._rest(reservation, reservation.delays_since_ms, only_for_readers=False)
        if reservation.is_renewed and (now_ms := self._host.now_ms) > reservation.delays_since_ms:
            self._renewable_ms = max(self._renewable_ms, now_ms) + now_ms - reservation.delays_since_ms
        if not reservation.claims.written:  # a user that may only read must not keep transactions from writing
            self._rest(reservation, reservation.excludes_since_ms, only_for_readers=True)

    def _rest(self, reservation: Reservation, since_ms: int, *, only_for_readers: bool) -> None:
        now_ms = self._host.now_ms
        if since_ms < now_ms:
            end_ms = now_ms + min(now_ms - since_ms, self.write_wait_ms)
            self._rests.append(Rest(reservation.claims, end_ms, only_for_readers, reservation.size, reservation.route))
            self._counts.size += reservation.size

    def _end_rests(self, now_ms: int) -> None:
        if self._rests:
            self._counts.size -= sum([rest.size for rest in self._rests if rest.end_ms <= now_ms])
            self._rests = [rest for rest in self._rests if rest.end_ms > now_ms]

    def _deny_waiting(self, is_denied: Callable[[ReserveRequest], bool]) -> None:
        waiting, self.waiting = self.waiting, []
        for request in waiting:
            if is_denied(request):
                self._deny(request)
            else:
                self.waiting.append(request)

    def _deny(self, request: ReserveRequest) -> None:
        self._counts.size -= request.size
        self._counts.denied += 0 if request.is_extension else 1
        self._reply(request.route, Reserved(request.group.id, False))
