"""A simulated process that runs asyncio code with the shipped AsyncClient."""

import asyncio
from collections.abc import Callable
from contextlib import nullcontext
from functools import partial
from typing import Any, cast

from zkv.client.aio import AsyncClient
from zkv.client.documents.blocking import application_store
from zkv.client.io.async_io import AsyncIo, Done, set_outcome
from zkv.client.io.held_calls import HeldCalls
from zkv.client.io.read_cache import ClientCache
from zkv.client.per_loop import PerLoop
from zkv.core.client.loop_shortcuts import CALLS_MAX
from zkv.core.client.request import KeyRequest, Request
from zkv.core.client.shortcut import CALL_TYPES
from zkv.documents.store.copies.pool import Copies, Pool
from zkv.documents.store.document_store import DocumentStore
from zkv.errors import ZkvError
from zkv.lab.sim.environment.world import SECOND, describe_error
from zkv.lab.sim.gateways.event_loop import SimulatedLoop
from zkv.lab.sim.processes.client import SimClient
from zkv.net.machine import Machine

_TIMEOUT_MS = 5_000


class Program:
    """An asyncio program in a simulated process, such as a gateway or the clients of gateways.

    `client` is the shipped AsyncClient, whose requests `process` sends. The process runs `loop` after each of its
    turns. `fail` receives a description of each unhandled error.
    """

    def __init__(self, process: SimClient, fail: Callable[[str], None]) -> None:
        self.process = process
        self.name = process.name
        self._fail = fail
        process.has_lanes = False
        self._begin()
        process.watch = lambda: self.loop.run_ready()

    def _begin(self) -> None:
        world = self.process.world
        rng = world.rng(f"program {self.name} {self.process.starts}")

        def now_s() -> float:
            return world.now_us / SECOND

        self.wall_s: Callable[[], float] = self.process.clock.wall_s  # a gateway replaces it
        own = Machine(lambda: self.wall_s(), now_s, rng.random, rng.randbytes)
        self.process.own_machine = own
        self.loop = SimulatedLoop(world, own, self.process.wake, self._unhandled)
        self.client = self.new_client(_TIMEOUT_MS)

    def new_client(self, timeout_ms: int) -> AsyncClient:
        """Return a client with its own caches of collections and tenants."""
        return _Client(_Io(self.process, self.loop), timeout_ms)

    def kill(self) -> None:
        """End the process. It sends nothing more."""
        self.process.ended()
        self.loop.end()

    def start(self) -> None:
        """Start the process again, without any state."""
        self.process.crash()
        self._begin()

    def _unhandled(self, context: dict[str, Any]) -> None:
        error = context.get("exception")
        is_of_request = "future" in context and not isinstance(context["future"], asyncio.Task)
        if not (is_of_request and isinstance(error, ZkvError)):  # the caller of a request can have ended
            self._fail(f"{self.name} did not handle {describe_error(error) if error else context['message']}")


class _Io:
    """Takes the place of AsyncIo: it passes the requests of an AsyncClient to a simulated process."""

    def __init__(self, process: SimClient, loop: SimulatedLoop) -> None:
        self._process = process
        self._loop = loop
        self.cache = ClientCache(process.router.cache, process.clock.now_ms)
        self.map_cache = process.router.map_cache
        self.seen = process.router.seen
        self.shard_starts = process.router.shard_starts
        self.held = HeldCalls(cast(asyncio.AbstractEventLoop, loop), self._ask, process.clock.now_ms)

    def check_caller(self) -> None:
        """Accept any caller, because a simulation has no other thread or process."""

    def yields_after_hit(self) -> bool:
        """Let a task yield after each cache hit, so that more tasks interleave."""
        return True

    def ask(self, request: Request[Any], deadline_ms: int, now_ms: int) -> "asyncio.Future[Any]":
        future = self._loop.create_future()
        own_ms = self._process.clock.now_ms()
        self.held.submit(request, future, own_ms + deadline_ms - now_ms, own_ms, 1)
        return future

    def _ask(
        self, request: Request[Any], future: "asyncio.Future[Any]", deadline_ms: int, now_ms: int, open_max: int
    ) -> None:
        self._start(request, deadline_ms - now_ms, partial(set_outcome, future), open_max)

    def call(self, request: KeyRequest[Any], timeout_ms: int, done: Done) -> None:
        self._start(request, timeout_ms, partial(self._call_back, done), CALLS_MAX)

    def _call_back(self, done: Done, outcome: object) -> None:
        if not self._loop.is_ended:
            self._loop.call_soon(done, outcome)

    def _start(self, request: Request[Any], timeout_ms: int, done: Done, open_max: int) -> None:
        if self._loop.is_ended:
            return
        if not isinstance(request, CALL_TYPES) or not self._process.send_shortcut(request, timeout_ms, done, open_max):
            self._process.send_admin(request, timeout_ms, done)


class _Client(AsyncClient):
    def __init__(self, io: _Io, timeout_ms: int) -> None:
        self._timeout_ms = timeout_ms
        self._cache = io.cache
        self._io = cast(AsyncIo, io)
        self._documents = PerLoop(_application_store)


def _application_store() -> DocumentStore:
    """The pool of the real process has a thread and outlasts a run, so a seed that used it would not repeat."""
    return application_store(copies=Copies(Pool(0, nullcontext()), None, 0))
