"""Handles timeouts, lost connections, pauses and deadlines.

An attempt that times out is superseded, not cancelled. Its parts are sent again under the same sequence numbers, and a
late reply to it still counts. A late attempt does not time out while a slow link explains the delay.
"""

from collections.abc import Iterable
from typing import Final

from zkv import limits
from zkv.core.client.attempts import NEVER, Attempt, SubRequest
from zkv.core.client.endpoints import RequestTarget
from zkv.core.client.liveness import LOOK_AGAIN_MS
from zkv.core.client.request import PIECE, WRITE
from zkv.core.client.retry_policy import ATTEMPT_MS, deadline_error
from zkv.core.client.state import ClientState
from zkv.core.client.wait_probes import is_unchanged
from zkv.core.link_waits import wait_ms, within_timeout
from zkv.core.protocol.frames import RequestFrame
from zkv.core.shard.descriptor import ShardDescriptor
from zkv.core.shardmap.shard_map import ShardMap
from zkv.errors import ProtocolError, Timeout, Unavailable

_UNREACHABLE_RETRY_MS: Final = 100
_RETRY_SHARE: Final = 5  # a write that has reached its leader is repeated with a fifth of its time left, at the latest


class TimeoutHandler:
    """Retries attempts that get no reply, ends parts at their deadline, and resumes parts after their pause."""

    def __init__(self, state: ClientState) -> None:
        self._endpoints = state.endpoints
        self._routing = state.routing
        self._in_flight = state.in_flight
        self._backoff = state.backoff
        self._results = state.results
        self._liveness = state.liveness
        self._map_cache = state.map_cache
        self._probes = state.probes
        self._window = state.window
        self._outstanding_bytes = 0
        self._counted_ms = 0
        self._map_requests = 0
        self._map_requested_ms = 0

    def tick(self, now_ms: int) -> None:
        """Retry attempts that have timed out, queue due probes and paused parts, and end late parts."""
        for attempt in self._in_flight.due(now_ms):
            self._on_timer(attempt, now_ms)
        for part in self._probes.due(now_ms):
            self._routing.place(part, now_ms)
        for part in self._backoff.due(now_ms):
            if not part.done and not self._end_if_late(part, now_ms):
                self._routing.place(part, now_ms)
        if self._window.lines:
            for part in self._window.due(now_ms):
                if not part.done and not self._end_if_late(part, now_ms):
                    self._routing.place(part, now_ms)
        if now_ms >= self._routing.sweep_at:
            for part in self._routing.expired(now_ms):
                self._end_if_late(part, now_ms)

    def next_ms(self) -> int:
        """When the next `tick` is due."""
        due_ms = min(self._in_flight.next_ms(), self._backoff.next_ms(), self._probes.next_ms(), self._routing.sweep_at)
        return min(due_ms, self._window.next_ms()) if self._window.lines else due_ms

    def wake(self, now_ms: int) -> None:
        """The map or a connection has changed: end the pauses that waited for that."""
        for part in self._backoff.wake():
            if not part.done:
                self._routing.place(part, now_ms)

    def connection_lost(self, address: str, now_ms: int) -> None:
        """Retry the attempts that were sent over this connection."""
        self._retry_all({address}, f"the connection to {address} was lost", now_ms)

    def nodes_down(self, addresses: set[str], now_ms: int) -> None:
        """Mark these addresses as silent and retry the attempts sent to them, because the map shows them as down."""
        for address in sorted(addresses):
            self._liveness.suspect(address, now_ms)
        self._retry_all(addresses, "the map marks the node as down", now_ms)

    def leaders_moved(self, shard_map: ShardMap, now_ms: int) -> None:
        """Retry each attempt whose shard is gone from the map, or has a new leader that may lack the attempt."""
        for attempt in list(self._in_flight.attempts.values()):
            target = RequestTarget(attempt.address, attempt.forwarding)
            if not attempt.superseded and has_leader_moved(attempt.info, target, shard_map):
                self._retry(attempt, "the shard's leader has changed", now_ms)

    def send_failed(self, address: str, message: RequestFrame, now_ms: int) -> None:
        """Forget the attempts of a frame that was not sent, and retry their parts after a pause."""
        for group in message.groups:
            attempt = self._in_flight.attempts.pop(group.id, None)
            live = attempt.live_parts() if attempt is not None else []
            for part in live:
                part.in_flight -= 1
                part.detail, part.last_error = f"the send queue to {address} is full", Unavailable
                self._backoff.back_off(part, now_ms)

    def adopt(self, attempt: Attempt, timeout_ms: int, now_ms: int, *, is_given_up: bool) -> None:
        """Track an attempt that a Shortcut has sent.

        With `is_given_up`, retry it now, unless its deadline has passed.
        """
        request = attempt.spans[0][0].request
        self._in_flight.start(attempt, request.submitted_ms, timeout_ms)
        if not is_given_up or now_ms >= request.deadline_ms:
            return
        if now_ms < attempt.timeout_ms:
            self._retry(attempt, f"the route to {attempt.destination} has changed", now_ms)
        else:
            self._time_out(attempt, now_ms)

    def wait_for_node(self, parts: Iterable[SubRequest], detail: str, now_ms: int) -> None:
        """Let parts wait for which no node can be reached, until a new map or connection wakes them.

        Otherwise they are retried together every _UNREACHABLE_RETRY_MS. Separate timers for many parts would keep the
        process busy while the cluster is down. `detail` is the text of their error if the deadline comes first.
        """
        for part in parts:
            part.detail, part.last_error, part.redirects = detail, Unavailable, 0
            self._window.release(part.request)
            until_ms = now_ms - now_ms % _UNREACHABLE_RETRY_MS + _UNREACHABLE_RETRY_MS
            self._backoff.add(part, until_ms, wakeable=True)

    def _on_timer(self, attempt: Attempt, now_ms: int) -> None:
        self._await_transfer(attempt, now_ms)
        live = [part for part in attempt.live_parts() if not self._end_if_late(part, now_ms)]
        if not live:
            del self._in_flight.attempts[attempt.id]
        elif attempt.superseded or now_ms < attempt.timeout_ms:
            self._in_flight.set_timer(attempt, live)
        elif more_ms := self._further_wait_ms(attempt, live, now_ms):
            attempt.timeout_ms = now_ms + min(more_ms, LOOK_AGAIN_MS)
            self._in_flight.set_timer(attempt, live)
        else:
            self._time_out(attempt, now_ms)

    def _await_transfer(self, attempt: Attempt, now_ms: int) -> None:
        """Postpone the deadlines that have come, for requests with `awaits_transfer` whose reply may be arriving."""
        since_ms = attempt.late[0] - 1 if attempt.late else attempt.sent_ms
        for part in attempt.live_parts():
            is_due = part.request.awaits_transfer and part.request.deadline_ms <= now_ms < NEVER
            if is_due and self._liveness.is_transferring(attempt.address, since_ms, now_ms):
                part.request.deadline_ms = now_ms + LOOK_AGAIN_MS

    def _further_wait_ms(self, attempt: Attempt, live: list[SubRequest], now_ms: int) -> int:
        """Return how much longer a slow link or a queue can explain that an attempt is late; 0 if it counts as lost.

        The client sees no progress behind a proxy or between the servers. So the attempt also gets the time that the
        outstanding bytes need on a slow link, as far as that leaves time for a retry.
        """
        attempt.late = attempt.late or (attempt.timeout_ms, self._count_outstanding(now_ms))
        late_ms, size = attempt.late
        if attempt.kind != WRITE and self._in_flight.is_behind_others(attempt, now_ms):
            return LOOK_AGAIN_MS
        if self._liveness.is_transferring(attempt.address, late_ms - 1, now_ms):
            return LOOK_AGAIN_MS
        endpoint = self._endpoints.by_address.get(attempt.address)
        if endpoint is None or self._liveness.traffic(attempt.address).is_stuck:
            return 0
        wanted_ms = wait_ms(late_ms - attempt.sent_ms, 0, size)
        total_ms = min([part.request.deadline_ms for part in live]) - attempt.sent_ms
        if endpoint.confirmed_ms < late_ms or attempt.forwarding:
            wanted_ms = within_timeout(wanted_ms, 0, total_ms)
        elif attempt.kind == WRITE:
            wanted_ms = min(wanted_ms, total_ms - total_ms // _RETRY_SHARE)
        else:
            return 0
        more_ms = max(attempt.sent_ms + wanted_ms - now_ms, 0)
        if more_ms and endpoint.probed_ms is not None and endpoint.silent_since_ms is None:
            endpoint.probed_ms = now_ms  # the probe waits behind the same bytes
        if more_ms and endpoint.confirmed_ms < late_ms and now_ms - late_ms >= ATTEMPT_MS:
            self._ask_for_leader(attempt, now_ms)
        return more_ms

    def _ask_for_leader(self, attempt: Attempt, now_ms: int) -> None:
        """Request the map from the shard's other replicas in turn, and ever more rarely.

        The receiver may be paused and not slow, and without a coordinator no broadcast names the next leader.
        """
        shard_map = self._map_cache.map
        if shard_map is None or now_ms - self._map_requested_ms < (now_ms - attempt.sent_ms) // 3:
            return
        voters = attempt.info.membership.voters
        replicas = [self._endpoints.use(shard_map.nodes.get(voter.node), now_ms) for voter in voters]
        others = [one.address for one in replicas if one is not None and one.usable and one.address != attempt.address]
        if others:
            self._map_requests, self._map_requested_ms = self._map_requests + 1, now_ms
            self._map_cache.request_refresh(now_ms, others[self._map_requests % len(others)])

    def _count_outstanding(self, now_ms: int) -> int:
        """Return a recent count of the bytes in flight to all nodes, whose connections share the client's link."""
        if now_ms - self._counted_ms >= LOOK_AGAIN_MS:
            attempts = [one for one in self._in_flight.attempts.values() if not one.superseded]
            written = sum([part.size for one in attempts if one.kind == WRITE for part, _ in one.spans])
            self._outstanding_bytes = written + sum([limits.PIECE_BYTES for one in attempts if one.kind == PIECE])
            self._counted_ms = now_ms
        return self._outstanding_bytes

    def _time_out(self, attempt: Attempt, now_ms: int) -> None:
        self._liveness.suspect(attempt.address, now_ms)
        self._retry(attempt, f"no answer from {attempt.destination} in {now_ms - attempt.sent_ms} ms", now_ms)

    def _retry_all(self, addresses: set[str], detail: str, now_ms: int) -> None:
        for attempt in list(self._in_flight.attempts.values()):
            if attempt.address in addresses and not attempt.superseded:
                self._retry(attempt, detail, now_ms)

    def _retry(self, attempt: Attempt, detail: str, now_ms: int) -> None:
        attempt.superseded = True
        live = attempt.live_parts()
        for part in live:
            self._window.release(part.request)
            part.lost += 1
            part.tries += 1
            part.detail, part.last_error = detail, Timeout
            self._routing.place(part, now_ms)
        if live:
            self._in_flight.set_timer(attempt, live)
        else:
            del self._in_flight.attempts[attempt.id]

    def _end_if_late(self, part: SubRequest, now_ms: int) -> bool:
        """End the part if its deadline has passed, and return whether it has.

        The part gets an error, except for a wait that a probe has shown to be unchanged, whose result is False.
        """
        if part.request.deadline_ms > now_ms:
            return False
        if now_ms < NEVER and is_unchanged(part.request):
            self._results.part_done(part, False)
            return True
        unreachable = self._endpoints.unreachable_reason()
        error = deadline_error(part, now_ms - part.request.submitted_ms, unreachable)
        if isinstance(error, Unavailable | ProtocolError) and error.effect == "none":
            error = self._endpoints.rejection() or error
        self._results.part_done(part, error)
        return True


def has_leader_moved(sent: ShardDescriptor, target: RequestTarget, shard_map: ShardMap) -> bool:
    """Whether the shard `sent` is gone from the map, or has a later term with no leader at this target.

    A target that may have forwarded the request to the former leader does not have it, even if it leads now.
    """
    info = shard_map.shards.get(sent.shard)
    if info is None:
        return True
    leader = info.leader_member()
    node = shard_map.nodes.get(leader.node) if leader is not None else None
    return info.term > sent.term and (target.forwarding or node is None or node.address != target.address)
