"""The requests that wait for one shard. At the end of a turn, the queue is cut into request groups.

The writes of one request group have consecutive sequence numbers, one write level and one retry flag, and fit the
limits of a batch. New writes get their numbers only when they are cut, which makes them consecutive (rule 12).

Atomic batches in one request group need only rising numbers, because a transaction over several shards gets all of its
numbers at once.
"""

from bisect import insort
from collections import deque
from itertools import chain
from typing import Final, cast

from zkv import limits
from zkv.core.client.attempts import Attempt, SubRequest
from zkv.core.client.request import ANY_REPLICA, PIECE, SCAN, WRITE, AtomicRequest
from zkv.core.client.scan import ScanWindow
from zkv.core.client.sending.in_flight import BackoffQueue
from zkv.core.client.write_sessions import ClientSession
from zkv.core.shard.descriptor import ShardDescriptor

LARGE_BYTES: Final = 4 * 1024  # a part or request group of this size neither waits for others nor holds them up


class ShardQueue:
    """The parts that wait to be sent to one shard, sorted by how they can be packed together.

    `info` is the descriptor by which the parts were routed. A part that has ended can still be in the queue, and is
    skipped.
    """

    __slots__ = ("any_replica", "info", "is_urgent", "large", "large_sent", "new_writes", "reads", "retries")

    def __init__(self, info: ShardDescriptor) -> None:
        self.info = info
        self.new_writes: deque[SubRequest] = deque()  # writes without sequence numbers
        self.retries: list[SubRequest] = []  # writes with sequence numbers
        self.reads: list[SubRequest] = []  # reads for the leader, and scans
        self.is_urgent = False  # some part must not wait for a reply to others: a retry, a scan or a large value
        self.any_replica: list[SubRequest] = []  # first attempts of reads that any replica can serve
        self.large: deque[SubRequest] = deque()  # the oldest request first; see SubRequest.is_large
        self.large_sent: list[Attempt] = []

    def __bool__(self) -> bool:
        return bool(self.new_writes or self.retries or self.reads or self.any_replica or self.large)

    def add(self, part: SubRequest) -> None:
        """Queue the part until the end of the turn."""
        if part.tries or part.size >= LARGE_BYTES or part.request.kind in (SCAN, PIECE):
            self.is_urgent = True
        if part.request.kind == WRITE:
            if part.first:
                self.retries.append(part)
            else:
                self.new_writes.append(part)
        elif part.is_large:
            insort(self.large, part, key=submitted_ms)
        elif part.request.level == ANY_REPLICA and not part.tries:
            self.any_replica.append(part)
        else:
            self.reads.append(part)

    def waiting(self) -> list[SubRequest]:
        """The unfinished parts in the queue."""
        parts = (*self.retries, *self.new_writes, *self.reads, *self.any_replica, *self.large)
        return [part for part in parts if not part.done]

    def take_all(self) -> list[SubRequest]:
        """Empty the queue and return its unfinished parts."""
        parts = self.waiting()
        self.retries, self.reads, self.any_replica = [], [], []
        self.new_writes.clear()
        self.large.clear()
        return parts

    def cut_retries(self) -> list[list[SubRequest]]:
        """Cut the retried writes into request groups of one session and consecutive numbers, which they keep."""
        parts = sorted((part for part in self.retries if not part.done), key=_order)
        self.retries = []
        groups: list[list[SubRequest]] = []
        count = size = 0
        for part in parts:
            if groups and _can_follow(part, groups[-1][-1]) and _fits(count + len(part.items), size + part.size):
                groups[-1].append(part)
            else:
                groups.append([part])
                count = size = 0
            count += len(part.items)
            size += part.size
        return groups

    def cut_new_writes(self, session: ClientSession, now_ms: int) -> list[list[SubRequest]]:
        """Cut new writes into request groups and number them.

        Writes beyond the window or their deadline stay queued.
        """
        new_writes, groups = self.new_writes, []
        room = session.room()
        while new_writes and room > 0:
            group, count = self._take_group(room, now_ms)
            if not group:
                break
            room -= count
            sequences = session.allot(count)
            number = sequences.first
            for part in group:
                part.sequences = sequences
                part.first = number
                number += len(part.items)
            groups.append(group)
        return groups

    def cut_large(self, in_flight: dict[int, Attempt], backoff: BackoffQueue, now_ms: int) -> list[list[SubRequest]]:
        """Take the large reads that may be sent now from the queue, each as a request group of its own.

        At most limits.LARGE_READS_IN_FLIGHT are in flight, because a node would refuse more of them again. A read whose
        deadline has passed goes to `backoff`, from where the next tick ends it.
        """
        self.large_sent = [one for one in self.large_sent if one.id in in_flight and not one.superseded]
        groups: list[list[SubRequest]] = []
        while self.large and len(groups) + len(self.large_sent) < limits.LARGE_READS_IN_FLIGHT:
            part = self.large.popleft()
            if part.request.deadline_ms <= now_ms:
                backoff.add(part, now_ms, wakeable=False)  # the next tick ends it
            elif not part.done:
                groups.append([part])
        return groups

    def rows_to_read(self) -> int:
        """Return the most rows that the parts in `reads` can return. Large and `r="any"` reads queue elsewhere."""
        return sum([rows_of(part) for part in self.reads])

    def cut_reads(
        self, parts: list[SubRequest], count_max: int = limits.BATCH_OPERATIONS_MAX
    ) -> list[list[SubRequest]]:
        """Pack reads into request groups of one level and up to `count_max` keys. No part is divided for that.

        Each scan, wait, poll, read of a piece and part that is marked `alone` gets a request group of its own.
        """
        groups: list[list[SubRequest]] = []
        group: list[SubRequest] = []
        level = -1  # the level of the last request group; -1: it is closed
        count = 0
        for part in parts:
            if part.done:
                continue
            request = part.request
            added = len(part.items)
            count += added
            alone = part.alone or request.kind >= SCAN
            if request.level == level and count <= count_max and not alone:
                group.append(part)
                continue
            group = [part]
            groups.append(group)
            count = added
            level = -1 if alone else request.level
        return groups

    def _take_group(self, room: int, now_ms: int) -> tuple[list[SubRequest], int]:
        """Take new writes for one request group of at most `room` operations. Returns them and their count."""
        new_writes = self.new_writes
        group: list[SubRequest] = []
        count = size = level = 0
        is_atomic = False
        while new_writes:
            part = new_writes[0]
            request = part.request
            if part.done:
                new_writes.popleft()
                continue
            if request.deadline_ms <= now_ms:
                break  # the next sweep ends it; it must not be sent before
            added = len(part.items)
            if count + added > room:
                if group or room <= 0 or (request.is_atomic and not request.is_separate):
                    break  # an atomic batch waits until the window has room for all of it
                new_writes.insert(1, part.cut(room))  # otherwise smaller writes could starve it
                added = room
            size += part.size
            if not group:
                level, is_atomic = request.level, request.is_atomic
            elif request.level != level or request.is_atomic != is_atomic or not _fits(count + added, size):
                break
            group.append(new_writes.popleft())
            count += added
        return group, count


def rows_of(part: SubRequest) -> int:
    """The maximum number of rows that a read returns."""
    return cast(ScanWindow, part.items[0]).limit if part.request.kind == SCAN else len(part.items)


def items_of(group: list[SubRequest]) -> tuple[object, ...]:
    """The items of all parts, in order."""
    if len(group) == 1:
        return group[0].items
    return tuple(chain.from_iterable([part.items for part in group]))


def submitted_ms(part: SubRequest) -> int:
    """When the part's request was made, which decides its place after a refusal."""
    return part.request.submitted_ms


def _fits(count: int, size: int) -> bool:
    return count <= limits.BATCH_OPERATIONS_MAX and size <= limits.BATCH_BYTES_MAX


def _role(part: SubRequest) -> int:
    """The role of an atomic batch, or 0 for other writes."""
    request = part.request
    return request.role if isinstance(request, AtomicRequest) else 0


def _order(part: SubRequest) -> tuple[bytes, int, int]:
    assert part.sequences is not None, "a retried write has a sequence number"
    return (part.sequences.session.client, _role(part), part.first)


def _can_follow(part: SubRequest, previous: SubRequest) -> bool:
    """Whether the part can stand directly behind `previous` in one request group."""
    assert part.sequences is not None
    assert previous.sequences is not None
    return (
        part.sequences.session is previous.sequences.session
        and (part.request.is_atomic or part.first == previous.first + len(previous.items))
        and part.request.level == previous.request.level
        and part.request.is_atomic == previous.request.is_atomic
        and _role(part) == _role(previous)
        and part.outcome_unknown == previous.outcome_unknown
        and not (part.alone or previous.alone)
    )
