"""Measures the latencies of a node: of its requests, flushes and event loop, and the round trips to its peers."""

import time
from math import inf
from typing import Final

from zkv import limits
from zkv.core.latency_histogram import SLICE_MS, RecentLatencies
from zkv.core.loop_delay import LoopDelay
from zkv.core.multiraft.round_trips import RoundTrips
from zkv.core.node.clients.load_meter import table_name
from zkv.core.node.node import Node
from zkv.core.node.stats.request_latencies import COMMIT
from zkv.core.slow_nodes import NodeSpeed
from zkv.ids import ShardId
from zkv.net import clock
from zkv.server.slow_log import SLOW_LOG
from zkv.server.store import Store

_TURN_S: Final = 0.02  # longer than nearly all turns


class NodeLatencies:
    """Collects a node's latencies for its status and its slow log, with few readings of the clock."""

    def __init__(self, node: Node, store: Store, round_trips: RoundTrips) -> None:
        self._node = node
        self._store = store
        self._served = 0
        self._requests = node.pending.latencies
        self._flushes = store.flusher.latencies
        self._flushed_s = 0.0  # the time of all flushes, at the last look
        self._slow_flush_at_s = -inf
        self._round_trips = round_trips
        self._loop_delay = LoopDelay()
        self._slice_ends_ms = 0

    def begin_turn(self) -> float:
        """Note the start of a turn, measure the loop's delay if that is due, and return the time in seconds."""
        now_s = self._requests.turn_began_s = time.perf_counter()
        self._requests.slow_before_s = now_s - SLOW_LOG.after_s
        if now_s >= self._loop_delay.due_s:
            self._loop_delay.woke(now_s)
        return now_s

    def end_turn(self, reads_served: int, writes_applied: int) -> None:
        """Record the latencies of the requests that this turn has answered, and log slow ones and a slow turn.

        The two counts are totals since the start of the process.
        """
        requests, served = self._requests, reads_served + writes_applied
        if served == self._served and not requests.has_ended_requests:
            return
        now_s = time.perf_counter()
        requests.end_turn(now_s, reads_served)
        if requests.slow:
            self._log_slow_requests()
        if now_s - requests.turn_began_s >= SLOW_LOG.after_s and served > self._served:
            SLOW_LOG.write(now_s - requests.turn_began_s, command="turn", operations=served - self._served)
        self._served = served

    def _log_slow_requests(self) -> None:
        self._watch_flushes()
        for one in self._requests.slow:
            owner = self._node.owners.of(one.route)
            SLOW_LOG.write(
                one.seconds,
                command=one.kind,
                table=table_name(self._node.follower, ShardId(one.shard)),
                shard=one.shard,
                user=owner.user,
                program=owner.program,
                outcome=one.outcome,
                client=owner.host,
                through=one.route.node,
                waited_for="disk" if one.waited_for == COMMIT and self._was_disk_slow(one.seconds) else one.waited_for,
            )
        self._requests.slow.clear()

    def _watch_flushes(self) -> None:
        flushed_s = self._flushes.total.sum_s
        if 2 * (flushed_s - self._flushed_s) >= SLOW_LOG.after_s:
            self._slow_flush_at_s = self._requests.turn_began_s
        self._flushed_s = flushed_s

    def _was_disk_slow(self, seconds: float) -> bool:
        """Whether a flush in the last `seconds` has taken half of the time that makes a request slow."""
        if 2 * self._store.flush_wait_ms(clock.now_ms()) / 1_000 >= SLOW_LOG.after_s:
            return True
        return self._slow_flush_at_s >= self._requests.turn_began_s - seconds

    def wait_ms(self, wait_ms: int, *, idle: bool = False) -> int:
        """Return how long the loop may sleep: `wait_ms`, or less if its delay must be measured before that.

        An `idle` loop is not woken only to be measured.
        """
        if self._loop_delay.due_s - self._requests.turn_began_s > wait_ms / 1_000 + _TURN_S:
            return wait_ms
        if idle:
            self._loop_delay.postpone(wait_ms, time.perf_counter())
            return wait_ms
        return self._loop_delay.wait_ms(wait_ms, time.perf_counter())

    def maintain(self, now_ms: int) -> None:
        """Rotate the histograms when that is due, so that they cover the last minute."""
        self._watch_flushes()
        if now_ms < self._slice_ends_ms:
            return
        self._slice_ends_ms = now_ms + SLICE_MS
        for latencies in (*self._by_name().values(), *self._round_trips.latencies().values()):
            latencies.end_slice()

    def take_speed(self, disk_test_ms: int | None, flush_wait_ms: int) -> NodeSpeed:
        """Return the medians since the last call. If no flush has ended, a stalled one or a disk test counts."""
        flush_ms = self._flushes.take_median_ms()
        if flush_ms is None:
            flush_ms = flush_wait_ms if flush_wait_ms >= limits.DISK_STALL_MS else disk_test_ms
        trips = [ms for one in self._round_trips.latencies().values() if (ms := one.take_median_ms()) is not None]
        return NodeSpeed(self._loop_delay.latencies.take_median_ms(), flush_ms, min(trips, default=None))

    def statistics(self) -> dict[str, object]:
        """Return summaries of the latencies of reads, writes, flushes, the loop and each peer, for the status."""
        now_s, trips = time.perf_counter(), self._round_trips
        return {
            "latencies": {name: latencies.summary() for name, latencies in self._by_name().items()},
            "round_trips": {
                peer: {**latencies.summary(), "heard_ms_ago": trips.heard_ms_ago(peer, now_s)}
                for peer, latencies in trips.latencies().items()
            },
        }

    def _by_name(self) -> dict[str, RecentLatencies]:
        return {
            "read": self._requests.reads,
            "write": self._requests.writes,
            "flush": self._flushes,
            "loop_delay": self._loop_delay.latencies,
        }
