"""The request groups of reservations, and their replies (rule 74). The router and its shortcuts share this code."""

from typing import Final, NamedTuple

from zkv import limits
from zkv.core.client.endpoints import Endpoints, RequestTarget
from zkv.core.client.retry_policy import ATTEMPT_MS
from zkv.core.client.transactions.reservation import ReserveCall, Rows
from zkv.core.link_waits import stretched_ms
from zkv.core.raft.ready import Rng
from zkv.core.shard.commands import GROUP_BYTES, OPERATION_BYTES
from zkv.core.shard.descriptor import ShardDescriptor
from zkv.core.shard.grants.reservations import AgeClock, CompareAgeClock, Reserve, Reserved
from zkv.core.shard.key_layout import unpack_row
from zkv.core.shard.request_groups import Group
from zkv.core.shard.stamped_reads import StampedReserve, StampedReserved
from zkv.ids import ShardId

_COMPARE_MS: Final = 50  # between two comparisons of the age clock with one shard
GROUP_KEYS_MAX: Final = limits.BATCH_OPERATIONS_MAX // 4  # of each kind, so that the longest keys fit a frame


class HolderAges:
    """Gives the holders of one client their ids and ages.

    Any thread may use it. A race can only lose an advance of the age clock, which the next comparison repeats.
    """

    def __init__(self, endpoints: Endpoints, rng: Rng, offset_ms: int) -> None:
        self._endpoints = endpoints
        self._rng = rng
        self._offset_ms = offset_ms
        self._compared: set[ShardId] = set()
        self._compare_again_ms = 0

    def begin(self, request: ReserveCall, now_ms: int) -> tuple[int, int]:
        """Begin a call. Return how long its leaders may let it wait, and when it ends without their replies."""
        holding = request.holding
        most_ms = stretched_ms(limits.RESERVATION_WAIT_MS, self._endpoints.distance_ms)
        if not holding.holder:
            holding.holder = self._rng.randrange(1, 2**62)
            holding.began_ms = max(self._offset_ms + now_ms - holding.age_ms, 0)
            holding.is_patient = holding.stays_in_line or holding.age_ms < most_ms
        budget_ms = request.budget_ms = max(min(request.wait_ms, most_ms, request.deadline_ms - now_ms), 0)
        return budget_ms, min(now_ms + budget_ms + ATTEMPT_MS, request.deadline_ms)

    def comparison(self, number: int, info: ShardDescriptor, now_ms: int) -> CompareAgeClock | None:
        """Return the request group that compares the age clock with the shard's leader, if that is due."""
        if now_ms >= self._compare_again_ms:
            self._compared, self._compare_again_ms = set(), now_ms + _COMPARE_MS
        if info.shard in self._compared:
            return None
        self._compared.add(info.shard)
        return CompareAgeClock(number, info.shard, info.range_version, 0, 0, self._offset_ms + now_ms)

    def advance(self, reply: AgeClock, now_ms: int) -> None:
        """Advance the age clock to that of a leader."""
        self._offset_ms = max(self._offset_ms, reply.now_ms - now_ms)


class Wanted:
    """What a call asks of one shard."""

    def __init__(self, request: ReserveCall, table: str, info: ShardDescriptor) -> None:
        self.request = request
        self.table = table
        self.info = info
        self.is_whole_call = True
        self.read: list[bytes] = []
        self.written: list[bytes] = []
        self.unreserved: list[bytes] = []
        self.ranges: list[tuple[bytes, bytes]] = []

    def groups(self, first_id: int, budget_ms: int) -> list[tuple[Group, int]]:
        """Return the request groups with their sizes, and note that the shard may have the reservation from now on."""
        holding, info = self.request.holding, self.info
        holding.shards[info.shard] = info
        is_only_shard = self.is_whole_call and len(holding.shards) == 1
        groups: list[tuple[Group, int]] = []
        ranges, unreserved = _few(self.ranges), tuple(self.unreserved[:GROUP_KEYS_MAX])
        for first in range(0, max(len(self.read), len(self.written), 1), GROUP_KEYS_MAX):
            read, written = self.read[first : first + GROUP_KEYS_MAX], self.written[first : first + GROUP_KEYS_MAX]
            head = (first_id + len(groups), info.shard, info.range_version, budget_ms, holding.holder, holding.began_ms)
            keys = [*read, *written, *unreserved, *map(b"".join, ranges)]
            size = GROUP_BYTES + sum(map(len, keys)) + len(keys) * OPERATION_BYTES
            if self.request.replies is None:
                group = Reserve(*head, tuple(read), tuple(written), ranges)
            else:
                group = StampedReserve(*head, tuple(read), tuple(written), ranges, unreserved, is_only_shard)
            groups.append((group, size))
            ranges = unreserved = ()
        return groups

    def take_rows(self, reply: Reserved) -> Rows:
        """Return the rows of a granted reservation, and give their stamp to the call."""
        rows: Rows = {}
        for key, stored in reply.rows:
            row = None if stored is None else unpack_row(stored)
            rows[self.table, key] = (None, 0) if row is None else (row.value, row.version)
        if reply.rows and (replies := self.request.replies) is not None:
            stamp = reply.stamp if type(reply) is StampedReserved else None
            replies.add_rows([stored for _, stored in reply.rows], stamp)
        return rows


class SentReserve(NamedTuple):
    """The only request group of a call, which a shortcut has sent. The call ends at `end_ms` at the latest."""

    id: int
    wanted: Wanted
    target: RequestTarget
    end_ms: int


def _few(ranges: list[tuple[bytes, bytes]]) -> tuple[tuple[bytes, bytes], ...]:
    """The ranges, or one that covers them if they are too many for a request."""
    if len(ranges) <= limits.RESERVED_RANGES_MAX:
        return tuple(ranges)
    ends = [end for _, end in ranges]
    return ((min([start for start, _ in ranges]), max(ends) if all(ends) else b""),)
