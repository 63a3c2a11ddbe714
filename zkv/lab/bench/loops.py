"""Load loops over the callback client: a closed loop, an open loop, and many clients in one loop.

A closed loop has a fixed number of slots, each of which sends its next request after a reply. An open loop sends at a
fixed rate. Each reply costs only one clock reading, one append and one new request; `LatencyRecorder` counts the
latencies in bulk between two passes of the loop.
"""

import resource
import selectors
import time
from collections.abc import Callable
from typing import Protocol

import zmq

from zkv.client.arguments import parse_addresses
from zkv.client.callback_client import CallbackClient, Done
from zkv.client.io.socket_loop import SocketLoop
from zkv.core.client.admin import shard_map
from zkv.core.client.request import Request
from zkv.errors import Unavailable, ZkvError
from zkv.lab.bench.plan import Plan
from zkv.lab.bench.recorder import LatencyRecorder
from zkv.lab.bench.worker import start
from zkv.lab.bench.workloads import Stream, rows_of
from zkv.net import sockets
from zkv.net.clock import now_ms

TIMEOUT_S = 10.0

_BATCH_S = 0.0005  # shortest pause of an open loop; requests that are due in it are sent together
_TICKS = 10  # the members of a fleet run their timers in so many parts, one part each _TICK_S
_TICK_S = 0.02
_FILES = 20  # file descriptors of one client, for its sockets, connections and context


class LoadClient(Protocol):
    """The part of CallbackClient that a loop needs."""

    @property
    def outstanding(self) -> int:
        """The number of requests without a reply."""
        ...

    def submit(self, request: Request[object], done: Done) -> None:
        """Send a request. `done` is called with the result or the ZkvError."""
        ...

    def turn(self, *, most_ms: int = 100) -> None:
        """Wait for at most `most_ms`, run callbacks and send requests."""
        ...

    def drain(self) -> None:
        """Return when all requests have a reply."""
        ...


def closed_loop(addresses: str, stream: Stream, plan: Plan) -> LatencyRecorder:
    """Run one client with `plan.outstanding` slots. Each slot sends its next request after a reply."""
    with CallbackClient(addresses, timeout_s=TIMEOUT_S) as driver:
        driver.ready()
        recorder = start()
        open_slots(driver.submit, stream.requests(), plan, recorder)
        clock, turn, update, end = time.perf_counter, driver.turn, recorder.update, recorder.end
        while (now := clock()) < end:
            update(now)
            turn()
        recorder.stop(now)
    return recorder


def open_loop(addresses: str, stream: Stream, plan: Plan) -> LatencyRecorder:
    """Run one client that sends at its share of `plan.rate`, independent of the replies."""
    with CallbackClient(addresses, timeout_s=TIMEOUT_S) as driver:
        driver.ready()
        recorder = start()
        send_at_rate(driver, stream.requests(), plan, recorder)
    return recorder


def send_at_rate(
    driver: LoadClient, next_request: Callable[[], Request[object]], plan: Plan, recorder: LatencyRecorder
) -> None:
    """Send requests on schedule. Latency counts from the scheduled time, also for a request that is sent later.

    At most `plan.outstanding` requests are in flight; further ones wait. A request that was due but never sent counts
    as the error `unsent`.
    """
    interval, in_flight_max = plan.processes / plan.rate, plan.outstanding
    clock, end = time.perf_counter, recorder.end
    first, sent = clock(), 0
    while (now := clock()) < end:
        recorder.update(now)
        due = min(int((now - first) / interval) + 1, sent + in_flight_max - driver.outstanding)
        for number in range(sent, due):
            driver.submit(next_request(), _callback(first + number * interval, plan, recorder))
        sent = max(sent, due)
        driver.turn(most_ms=0)
        _wait(driver, max(first + sent * interval, now + _BATCH_S) - clock())
    recorder.stop(now)
    driver.drain()
    recorder.errors += ["unsent"] * max(0, int((end - first) / interval) - sent)


def fleet_loop(addresses: str, stream: Stream, plan: Plan, clients: int) -> LatencyRecorder:
    """Run `clients` clients in one loop, each with its own connections and `plan.outstanding` slots."""
    fleet = ClientFleet(addresses, clients)
    try:
        fleet.ready()
        recorder = start()
        next_request = stream.requests()
        for member in fleet.members:
            open_slots(member.submit, next_request, plan, recorder)
        fleet.turn_all()
        clock, end = time.perf_counter, recorder.end
        while (now := clock()) < end:
            recorder.update(now)
            fleet.turn()
        recorder.stop(now)
    finally:
        fleet.close()
    return recorder


def open_slots(
    submit: Callable[[Request[object], Done], None],
    next_request: Callable[[], Request[object]],
    plan: Plan,
    recorder: LatencyRecorder,
) -> None:
    """Start `plan.outstanding` slots: each sends a request now, and the next after each reply, until the end time."""
    clock, end = time.perf_counter, recorder.end
    latencies, errors = recorder.latencies, recorder.errors
    batched = plan.workload.operations > 1

    def open_slot() -> None:
        sent_at = clock()

        def on_reply(result: object) -> None:
            nonlocal sent_at
            now = clock()
            if isinstance(result, ZkvError):
                errors.append(type(result).__name__)
            else:
                latencies.append(now - sent_at)
                if batched:
                    recorder.rows += rows_of(result)
            if now < end:
                sent_at = now
                submit(next_request(), on_reply)

        submit(next_request(), on_reply)

    for _ in range(plan.outstanding):
        open_slot()


def _callback(due_at: float, plan: Plan, recorder: LatencyRecorder) -> Done:
    """Return a callback that records a request's error, or its latency since the scheduled time `due_at`.

    The callback records nothing for a request that was due during the warm-up.
    """

    def on_reply(result: object) -> None:
        if due_at < recorder.begin:
            return
        if isinstance(result, ZkvError):
            recorder.errors.append(type(result).__name__)
            return
        recorder.latencies.append(time.perf_counter() - due_at)
        if plan.workload.operations > 1:
            recorder.rows += rows_of(result)

    return on_reply


def _wait(driver: LoadClient, left_s: float) -> None:
    """Wait up to `left_s` for a reply and run its callback. Below 2 ms, only sleep, for at most `_BATCH_S`.

    A poll has a resolution of 1 ms, which is too coarse for so short a wait.
    """
    if left_s >= 0.002:
        driver.turn(most_ms=int(left_s * 1_000))
    elif left_s > 0:
        time.sleep(min(left_s, _BATCH_S))


class Member:
    """One client of a `ClientFleet`, with its own connections."""

    def __init__(self, addresses: tuple[str, ...], context: zmq.Context[zmq.Socket[bytes]]) -> None:
        self.loop = SocketLoop(addresses, direct=True, context=context)

    def submit(self, request: Request[object], done: Done) -> None:
        """Queue a request. The next call of `turn` sends it."""
        now = now_ms()
        self.loop.router.submit(request, done, now + int(TIMEOUT_S * 1_000), now)

    def turn(self) -> None:
        """Receive, run callbacks and send until no input is left.

        Input that was left would not make the file descriptor ready again.
        """
        loop = self.loop
        while True:
            now = loop.receive(loop.poller.ready(0))
            for token, result in loop.finished():
                token(result)  # type: ignore[operator]  # tokens are the callbacks that `submit` took
            loop.send(now)
            if not loop.poller.recheck():
                return


class ClientFleet:
    """Many clients in one loop, with one file descriptor each to wake them."""

    def __init__(self, addresses: str, count: int) -> None:
        soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
        if soft < count * _FILES:
            resource.setrlimit(resource.RLIMIT_NOFILE, (min(count * _FILES, hard), hard))
        self._selector = selectors.DefaultSelector()
        self._tick_at = time.perf_counter()
        self._ticked = 0
        self._context = sockets.context()
        self._context.set(zmq.MAX_SOCKETS, count * _FILES)
        self.members = [Member(parse_addresses((addresses,)), self._context) for _ in range(count)]
        for member in self.members:
            self._selector.register(member.loop.poller, selectors.EVENT_READ, member)

    def ready(self) -> None:
        """Return when every member has the shard map. Raises Unavailable."""
        results: list[object] = []
        for member in self.members:
            member.submit(shard_map(), results.append)
        self.turn_all()
        while len(results) < len(self.members):
            self.turn()
        failed = [result for result in results if isinstance(result, ZkvError)]
        if failed:
            raise Unavailable(f"{len(failed)} of {len(self.members)} clients could not connect: {failed[0]}")

    def turn(self) -> None:
        """Wait briefly for input, and run the members that have some. Run a part of the others for their timers."""
        for key, _ in self._selector.select(_TICK_S):
            key.data.turn()
        now = time.perf_counter()
        if now >= self._tick_at:
            self._tick_at = now + _TICK_S
            self._ticked = (self._ticked + 1) % _TICKS
            for member in self.members[self._ticked :: _TICKS]:
                member.turn()

    def turn_all(self) -> None:
        """Run every member once, so that it sends its queued requests."""
        for member in self.members:
            member.turn()

    def close(self) -> None:
        """Close every client."""
        self._selector.close()
        for member in self.members:
            member.loop.close(clean=False)
        self._context.term()
