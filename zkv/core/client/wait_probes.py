"""Decides whether a wait for a change that gets no reply ends with False or with Timeout.

A leader replies to a wait shortly before its deadline. If thousands of waits end together, many replies are late. So
the client sends a probe after the waits of a shard, near their deadline. If the leader answers the probe, it has no
change to report for these waits. They then end with False at their deadline, also without a reply of their own.

A node that forwards a wait does not report the failure of that leader, and another leader would answer the probe. So a
forwarded wait is first sent again.
"""

from collections.abc import Sequence
from heapq import heapify, heappop, heappush
from typing import Final, cast

from zkv.core.client.attempts import NEVER, Attempt, SubRequest
from zkv.core.client.request import LINEARIZABLE, WAIT, AtomicRequest, InnerToken, KeyRequest, ReplyInfo
from zkv.core.client.sending.in_flight import InFlight
from zkv.core.shard.atomic_batch import CheckRange, CheckVersion
from zkv.core.shard.waiting.messages import UNUSED_VERSION
from zkv.ids import ShardId

_PROBE_MS: Final = 2_000  # before the deadline; a shorter wait is probed after half of its time
_TIMERS_MIN: Final = 1_024  # fewer timers are not searched for waits that have ended


class _Unchanged:
    """The waits that one probe covers."""

    def __init__(self, in_flight: InFlight) -> None:
        self.attempts: list[Attempt] = []
        self._in_flight = in_flight

    def confirm(self, results: Sequence[object], reply: ReplyInfo) -> None:
        """Mark the waits that are still in flight as unchanged, because their leader has answered the probe."""
        for attempt in self.attempts:
            if attempt.id in self._in_flight.attempts and not attempt.superseded:
                cast(AtomicRequest[object], attempt.spans[0][0].request).is_unchanged = True


class WaitProbes:
    """The timers of the waits in flight that are near their deadline."""

    def __init__(self, in_flight: InFlight) -> None:
        self._in_flight = in_flight
        self._timers: list[tuple[int, int]] = []  # heap of (ms, attempt id); entries of ended attempts are skipped

    def sent(self, attempt: Attempt) -> None:
        """Schedule a probe near the deadline of a wait that was just sent.

        If the attempt times out by the time of the probe, or the request has an InnerToken, no probe is scheduled.
        """
        request = attempt.spans[0][0].request
        due_ms = request.deadline_ms - min(_PROBE_MS, (request.deadline_ms - attempt.sent_ms) // 2)
        if due_ms >= attempt.timeout_ms or isinstance(request.token, InnerToken):
            return
        attempts = self._in_flight.attempts
        if len(self._timers) > max(_TIMERS_MIN, 2 * len(attempts)):
            self._timers = [timer for timer in self._timers if timer[1] in attempts]
            heapify(self._timers)
        heappush(self._timers, (due_ms, attempt.id))

    def next_ms(self) -> int:
        """When the next probe is due."""
        timers = self._timers
        while timers and timers[0][1] not in self._in_flight.attempts:
            heappop(timers)
        return timers[0][0] if timers else NEVER

    def due(self, now_ms: int) -> list[SubRequest]:
        """Remove the timers that are due, and return the parts to send for their waits.

        A wait that was forwarded long before its deadline is sent again. The other waits get one probe for each shard.
        """
        if not self._timers or self._timers[0][0] > now_ms:
            return []
        by_shard: dict[ShardId, _Unchanged] = {}
        repeated: list[SubRequest] = []
        while self._timers and self._timers[0][0] <= now_ms:
            attempt = self._in_flight.attempts.get(heappop(self._timers)[1])
            if attempt is None or attempt.superseded or now_ms >= _deadline_ms(attempt):
                continue
            if attempt.forwarding and attempt.sent_ms < _deadline_ms(attempt) - _PROBE_MS:
                attempt.superseded = True
                repeated += attempt.live_parts()
            else:
                by_shard.setdefault(attempt.info.shard, _Unchanged(self._in_flight)).attempts.append(attempt)
        return repeated + [_probe(waits, now_ms) for waits in by_shard.values()]


def is_unchanged(request: KeyRequest[object]) -> bool:
    """Whether the request is a wait that a probe has shown to be unchanged, and so ends with False at its deadline."""
    return isinstance(request, AtomicRequest) and request.is_unchanged


def _deadline_ms(attempt: Attempt) -> int:
    return attempt.spans[0][0].request.deadline_ms


def _probe(waits: _Unchanged, now_ms: int) -> SubRequest:
    first = waits.attempts[0].spans[0][0].request
    condition = cast(CheckVersion | CheckRange, first.items[0])
    key = (condition.start or b"\0") if isinstance(condition, CheckRange) else condition.key
    items = (CheckVersion(key, UNUSED_VERSION),)
    probe: AtomicRequest[object] = AtomicRequest(
        WAIT, first.table, LINEARIZABLE, items, waits.confirm, first.size, single=False
    )
    probe.token, probe.submitted_ms = InnerToken(), now_ms
    probe.deadline_ms = max([_deadline_ms(attempt) for attempt in waits.attempts])
    return SubRequest(probe, items, probe.size)
