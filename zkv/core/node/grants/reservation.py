"""The records of reservations at a leader: a request, the reservation that it gets, and the pause that follows."""

from typing import NamedTuple

from zkv import limits
from zkv.core.link_waits import stretched_ms
from zkv.core.node.grants.claims import Claims, claims_of, memory_of
from zkv.core.node.pending_requests import ReplyRoute
from zkv.core.raft.election import FOREVER_MS
from zkv.core.shard.grants.reservations import Reserve
from zkv.core.shard.stamped_reads import StampedReserve
from zkv.core.shares import Overflow


class ReservationCounts:
    """The memory of the reservations of one node, and its counters. `overflow` shares that memory."""

    def __init__(self, overflow: Overflow) -> None:
        self.overflow = overflow
        self.size = 0
        self.given = 0
        self.denied = 0
        self.expired = 0
        self.waited_writes = 0
        self.waited_ms = 0
        self.refused_commits = 0


class ReserveRequest:
    """A request without a reply. Once it has its keys, since `given_ms`, it waits for the log entries up to `index`.

    Before `displaces_ms`, it lets a younger holder finish, unless that may be waiting for it. An extension claims
    nothing, and only prolongs a reservation that its holder has.
    """

    def __init__(self, group: Reserve, route: ReplyRoute, now_ms: int, distance_ms: int) -> None:
        self.group = group
        self.route = route
        self.claims = claims_of(group)
        self.is_extension = not (self.claims.keys or self.claims.ranges)
        self.size = memory_of(group)
        self.age = (group.began_ms, group.holder)  # the lower, the older
        self.lasts_ms = stretched_ms(limits.RESERVATION_MS, distance_ms)
        self.deadline_ms = now_ms + min(group.budget_ms, stretched_ms(limits.RESERVATION_WAIT_MS, distance_ms))
        may_wait = type(group) is StampedReserve and group.is_only_shard
        self.displaces_ms = now_ms + min(self.lasts_ms // 4, group.budget_ms // 2) if may_wait else 0
        self.given_ms = 0
        self.index = 0


class Reservation:
    """The keys that one holder has in one shard, until `end_ms` at the latest.

    - `delays_since_ms`: since when a write waits for it.
    - `excludes_since_ms`: since when a holder that wants to write waits for it.
    - `commit`: the session and first sequence number of the holder's commit, once it is announced.
    - `is_renewed`: it can last until `last_ms`, and no write ends it.
    """

    def __init__(self, first: ReserveRequest, now_ms: int) -> None:
        self.holder = first.group.holder
        self.route = first.route
        self.age = first.age
        self.claims = Claims()
        self.size = 0
        self.end_ms = now_ms + first.lasts_ms
        self.last_ms = now_ms + limits.RENEWED_RESERVATION_MS_MAX
        self.is_renewed = False
        self.delays_since_ms = FOREVER_MS
        self.excludes_since_ms = FOREVER_MS
        self.commit = (b"", 0)


class Rest(NamedTuple):
    """A pause after a reservation: its keys are not reserved again before `end_ms`, so that others get them.

    With `only_for_readers`, a holder that wants to write can still reserve them.
    """

    claims: Claims
    end_ms: int
    only_for_readers: bool
    size: int
    route: ReplyRoute

    def holds_off(self, wanted: Claims) -> bool:
        """Whether a request for these keys must wait."""
        return not (self.only_for_readers and wanted.written) and self.claims.overlaps(wanted)
