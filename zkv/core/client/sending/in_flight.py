"""Attempts that await a reply, and parts that wait before their next attempt."""

from collections.abc import Iterator
from heapq import heapify, heappop, heappush

from zkv.core.client.attempts import NEVER, Attempt, SubRequest
from zkv.core.client.endpoints import RequestTarget
from zkv.core.client.retry_policy import ATTEMPT_MS, DEADLINE_MARGIN_MS, pause_ms
from zkv.core.raft.ready import Rng
from zkv.core.shard.descriptor import ShardDescriptor


class InFlight:
    """The attempts that await a reply, by the id of their request group, each with a timer."""

    def __init__(self) -> None:
        self.attempts: dict[int, Attempt] = {}
        self._timers: list[tuple[int, int]] = []  # heap of (ms, attempt id); entries of ended attempts are skipped
        self._next_id = 1
        self.slow_replies: dict[str, tuple[int, int]] = {}  # by address: when the last was asked for, and arrived

    def make(self, kind: int, info: ShardDescriptor, parts: list[SubRequest], target: RequestTarget) -> Attempt:
        """Create an attempt. Its id is also the id of its request group."""
        attempt = Attempt(self._next_id, kind, target, info, parts)
        self._next_id += 1
        return attempt

    def start(self, attempt: Attempt, now_ms: int, timeout_ms: int) -> None:
        """Register an attempt that is sent now, count its parts as in flight, and set its timer.

        The timer is due after `timeout_ms`, or at the first deadline of a part if that is sooner.
        """
        attempt.sent_ms = now_ms
        attempt.timeout_ms = now_ms + timeout_ms
        soonest = attempt.timeout_ms
        for part, _ in attempt.spans:
            part.in_flight += 1
            part.info = attempt.info
            if part.request.deadline_ms < soonest:
                soonest = part.request.deadline_ms
        self.attempts[attempt.id] = attempt
        heappush(self._timers, (soonest, attempt.id))

    def is_behind_others(self, attempt: Attempt, now_ms: int) -> bool:
        """Whether replies to requests of the attempt's age still arrive from its node, so that its own can follow."""
        sent_ms, arrived_ms = self.slow_replies.get(attempt.address, (NEVER, 0))
        return sent_ms <= attempt.sent_ms and now_ms - arrived_ms < ATTEMPT_MS

    def due(self, now_ms: int) -> Iterator[Attempt]:
        """Attempts with an expired timer. The caller ends each of them or sets its timer again."""
        timers = self._timers
        while timers and timers[0][0] <= now_ms:
            attempt = self.attempts.get(heappop(timers)[1])
            if attempt is not None:
                yield attempt

    def set_timer(self, attempt: Attempt, live: list[SubRequest]) -> None:
        """Set the timer to the next deadline of the `live` parts, or to the attempt's timeout if that is sooner."""
        soonest = min(part.request.deadline_ms for part in live)
        if not attempt.superseded:
            soonest = min(soonest, attempt.timeout_ms)
        heappush(self._timers, (soonest, attempt.id))

    def next_ms(self) -> int:
        """Return when the first attempt in flight times out or reaches a deadline; NEVER without an attempt."""
        timers = self._timers
        while timers and timers[0][1] not in self.attempts:
            heappop(timers)
        return timers[0][0] if timers else NEVER


class BackoffQueue:
    """Parts that wait before their next attempt. A new map or connection wakes those that are `wakeable`."""

    def __init__(self, rng: Rng) -> None:
        self._rng = rng
        self._heap: list[tuple[int, int, SubRequest, bool]] = []
        self._count = 0

    def add(self, part: SubRequest, until_ms: int, *, wakeable: bool) -> None:
        """Queue the part until this time, or until its deadline if that is sooner."""
        self._count += 1
        heappush(self._heap, (min(until_ms, part.request.deadline_ms), self._count, part, wakeable))

    def back_off(self, part: SubRequest, now_ms: int, *, hint_ms: int = 0, wakeable: bool = True) -> None:
        """Queue the part for the pause after a failed attempt, and reset its count of redirects.

        `hint_ms` is the node's retry hint. If the pause would end just before the deadline and no attempt can have
        taken effect, it lasts until the deadline, so that the error keeps the effect "none".
        """
        part.redirects = 0
        until_ms = now_ms + pause_ms(part.tries, hint_ms, self._rng)
        if until_ms + DEADLINE_MARGIN_MS > part.request.deadline_ms and not part.outcome_unknown:
            until_ms = part.request.deadline_ms
        self.add(part, until_ms, wakeable=wakeable)

    def due(self, now_ms: int) -> list[SubRequest]:
        """Remove and return the parts with an expired pause, in the order of their times."""
        taken: list[SubRequest] = []
        while self._heap and self._heap[0][0] <= now_ms:
            taken.append(heappop(self._heap)[2])
        return taken

    def wake(self) -> list[SubRequest]:
        """Remove and return the parts whose pause may end early, in the order in which they were queued."""
        woken = [entry for entry in self._heap if entry[3]]
        if woken:
            self._heap = [entry for entry in self._heap if not entry[3]]
            heapify(self._heap)
            woken.sort(key=lambda entry: entry[1])
        return [entry[2] for entry in woken]

    def next_ms(self) -> int:
        """When the next pause is over."""
        return self._heap[0][0] if self._heap else NEVER
