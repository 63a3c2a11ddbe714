"""A simulated client. It uses the product's router and codec, and records each call in the history."""

from collections.abc import Callable
from functools import partial
from random import Random
from typing import NamedTuple, cast

from zkv.core.client.attempts import SubRequest
from zkv.core.client.cache.read_cache import MISS
from zkv.core.client.liveness import Traffic
from zkv.core.client.loop_shortcuts import LoopShortcuts
from zkv.core.client.operations import Receipt
from zkv.core.client.request import ANY_REPLICA, READ, WRITE, AtomicRequest, KeyRequest, Request
from zkv.core.client.results import Finished
from zkv.core.client.router import Router
from zkv.core.client.scan import Scan, ScanPage
from zkv.core.client.write_sessions import SequenceRange
from zkv.core.message import Message
from zkv.core.protocol.connection_string import Credentials
from zkv.core.shard.commands import ALL, MAJORITY
from zkv.core.shardmap.partitioner import after_prefix
from zkv.errors import ConditionFailed, Unavailable, ZkvError
from zkv.lab.sim.environment.network import Network, ReceivedFrame
from zkv.lab.sim.environment.world import MS, Clock, InvariantViolation, World
from zkv.lab.sim.processes.heartbeats import known_version
from zkv.lab.sim.processes.lanes import SimLanes
from zkv.lab.sim.processes.process import BROADCAST, REPLIES, ROUTER, Process
from zkv.net import machine
from zkv.testing.checkers.history import Args, Outcome, Recorder, Token, Verb, outcome_of, text
from zkv.wire import codec


class PagedScan:
    """Scans all rows with a prefix, forwards or backwards, in pages of random size. Has the interface of `Scan`."""

    def __init__(self, table: str, prefix: bytes, rng: Random) -> None:
        reverse = rng.random() < 0.5
        rows = rng.choice([1, 2, 5])
        self._scan = partial(Scan, table, prefix=prefix, limit=rows, reverse=reverse)
        if rng.random() < 0.5:  # scan the range instead of the prefix; with a hash table, that visits all shards
            self._scan = partial(Scan, table, start=prefix, end=after_prefix(prefix), limit=rows, reverse=reverse)
        self._page: Scan | None = self._scan()

    def next_request(self) -> KeyRequest[ScanPage] | None:
        """Return the request for the next page, or None after the last one."""
        return self._page.next_request() if self._page is not None else None

    def add_page(self, page: ScanPage) -> None:
        """Advance the scan past a received page. The next page starts after its last row; no rows are kept."""
        assert self._page is not None
        self._page.add_page(page)
        if page.rows:
            self._page.row_returned(page, page.rows[-1])
        else:
            self._page.page_returned(page)
        cursor = self._page.cursor
        self._page = self._scan(cursor=cursor) if cursor is not None else None


_WALL_MS = 1_700_000_000_000  # in 2023; the client adds its own clock
_CONNECT_US = 5 * MS


class RecordedCall(NamedTuple):
    """An operation that a client is to send, with the key, verb and arguments under which the history records it."""

    key: bytes
    verb: Verb
    args: Args
    request: KeyRequest[object]


class SimClient(Process):
    """A process that runs the product's client core, and records its calls in the history.

    Each call of `submit` ends with exactly one result in `recorder`, also if the process crashes. Requests of
    `send_admin` are not recorded; they pass their results to a callback.

    `addresses` are the servers that the client knows at first. `process_at` returns the process behind an address,
    which shows whether it accepts connections. `cache` is the size of the read cache in bytes. `outcomes` counts the
    results by kind.
    """

    def __init__(  # noqa: PLR0913  those of a process, and those of `connect`
        self,
        world: World,
        network: Network,
        name: str,
        clock: Clock,
        *,
        addresses: tuple[str, ...],
        direct: bool,
        process_at: Callable[[str], Process],
        recorder: Recorder,
        cache: int = 0,
        user: Credentials | None = None,
    ) -> None:
        super().__init__(world, network, name, clock)
        self.outcomes: dict[str, int] = {}
        self.has_lanes = True  # an asyncio client has `send_shortcut` in their place
        self.own_machine: machine.Machine | None = None  # the clocks of the program that uses this client, if any
        self._process_at = process_at
        self._identity = name  # the routing id of its connections, which changes with each crash
        self._recorder = recorder
        self._links: dict[str, int] = {}  # address -> `starts` of the connected process
        self._calls: dict[Token, RecordedCall] = {}
        self._unrecorded: list[tuple[object, Callable[[object], None]]] = []
        self._new_router = partial(
            Router, addresses, direct=direct, rng=world.rng(f"core {name}"), cache=cache, credentials=user
        )
        self._earlier_hits = 0  # the cache hits before the last crash
        self._lanes_rng = world.rng(f"lanes {name}")
        self.start()

    @property
    def pending_calls(self) -> int:
        """The number of this client's requests that have not ended."""
        return self._lanes.unfinished

    @property
    def cache_hits(self) -> int:
        """The number of keys that the read cache has returned, over all starts of the process."""
        return self._earlier_hits + self.router.cache.statistics().hits

    def start(self) -> None:
        """Start the client, without any state."""
        now_ms = self.clock.now_ms()
        self.router = self._new_router(wall_ms=_WALL_MS + now_ms, now_ms=now_ms)
        self.router.liveness.traffic = self._traffic
        self._lanes = SimLanes(self.router, self._lanes_rng)
        self._shortcuts = LoopShortcuts(self.router)
        self._links.clear()
        self.began()

    def crash(self) -> None:
        """End the process and start a new one. Its unfinished calls have an unknown effect."""
        self.ended()
        self._earlier_hits = self.cache_hits
        self.network.connect(self._identity, self._deliver_late)
        self._identity = f"{self.name}.{self.starts}"
        self.network.connect(self._identity, self.deliver)
        self.start()
        lost = Unavailable("the client has ended", effect="unknown")
        for token in [*self._calls, *[request for request, _ in self._unrecorded]]:
            self._finish(token, lost)

    def _deliver_late(self, arrival: ReceivedFrame) -> None:
        """Handle a frame for the client's identity before a crash: deliver a broadcast, and drop a reply."""
        if arrival.channel == BROADCAST:
            self.deliver(arrival)

    def submit(self, call: RecordedCall, deadline_ms: int) -> None:
        """Start an operation, or answer it from the cache, and record it. It times out `deadline_ms` from now."""
        if self.try_cache(call):
            return
        token = self._recorder.invoke(self.name, call.key, call.verb, call.args, self.moment_ns())
        self._calls[token] = call
        now_ms = self.clock.now_ms()
        self._lanes.submit(call.request, token, now_ms + deadline_ms, now_ms)
        self.wake()

    def try_cache(self, call: RecordedCall) -> bool:
        """Try to answer a read from the cache. On a hit, record the whole operation and return True."""
        found = self._from_cache(call.request)
        if found is not MISS:
            token = self._recorder.invoke(self.name, call.key, call.verb, call.args, self.moment_ns())
            self._calls[token] = call
            self._finish(token, found)
        return found is not MISS

    def _from_cache(self, request: object) -> object:
        """Return the cached answer to a read, or MISS.

        All reads of keys use the cache here, also those of transactions and locks, so that their checkers test it too.
        """
        cache = self.router.cache
        if cache.capacity and self.has_lanes and type(request) is KeyRequest and request.kind == READ:
            return cache.answer(request, self.clock.now_ms())
        return MISS

    def submit_batch(self, calls: dict[bytes, RecordedCall], request: KeyRequest[object], deadline_ms: int) -> None:
        """Submit one request for several keys. The history has one operation for each key."""
        now_ns = self.moment_ns()
        tokens = [self._recorder.invoke(self.name, call.key, call.verb, call.args, now_ns) for call in calls.values()]

        def on_result(result: object) -> None:
            for token, (key, call) in zip(tokens, calls.items(), strict=True):
                self._finish_batch_operation(token, key, call, result)

        self.send_admin(request, deadline_ms, on_result)

    def send_admin(self, request: object, deadline_ms: int, on_result: Callable[[object], None]) -> None:
        """Start any request without recording it in the history. It times out `deadline_ms` from now.

        `on_result` later receives its result or ZkvError. The read cache may answer a read.
        """
        if (found := self._from_cache(request)) is not MISS:
            self.world.after(0, partial(on_result, found))
            return
        self._unrecorded.append((request, on_result))
        now_ms = self.clock.now_ms()
        lanes = self._lanes if self.has_lanes else self.router
        lanes.submit(request, request, now_ms + deadline_ms, now_ms)  # type: ignore[arg-type]  # any Request
        self.wake()

    def send_shortcut(
        self, request: Request[object], deadline_ms: int, on_result: Callable[[object], None], open_max: int
    ) -> bool:
        """Send a single request at once by the shortcut of the asyncio client, without recording it.

        Returns False if the request needs the router. Otherwise `on_result` receives its result or ZkvError.
        """
        now_ms, shortcuts = self.clock.now_ms(), self._shortcuts
        message = shortcuts.begin(request, request, now_ms + deadline_ms, now_ms, open_max)
        if message is None:
            return False
        if not self._send(shortcuts.address, message):
            shortcuts.not_sent()
            return False
        self._unrecorded.append((request, on_result))
        return True

    def send_numbered(
        self,
        request: AtomicRequest[object],
        numbers: SequenceRange,
        deadline_ms: int,
        on_result: Callable[[object], None],
    ) -> None:
        """Submit an atomic batch under these sequence numbers, as a transaction over several shards does."""
        self._unrecorded.append((request, on_result))
        now_ms = self.clock.now_ms()
        request.token, request.submitted_ms, request.deadline_ms = request, now_ms, now_ms + deadline_ms
        part = SubRequest(request, request.items, request.size)
        part.sequences, part.first = numbers, numbers.first
        self.router.submit_part(part, now_ms)
        self.wake()

    def read_set(self, key: bytes, scan: Scan | PagedScan, deadline_ms: int) -> None:
        """Read a set with a scan, and record that as one operation. `deadline_ms` is the deadline of each page."""
        token = self._recorder.invoke(self.name, key, Verb.MEMBERS, Args(), self.moment_ns())
        self._next_page(token, scan, (), deadline_ms)

    def _next_page(self, token: Token, scan: Scan | PagedScan, elements: tuple[str, ...], deadline_ms: int) -> None:
        request = scan.next_request()
        if request is None:
            self._recorder.complete(token, self.moment_ns(), outcome=Outcome(members=elements), effect="done")
            return

        def add_page(result: object) -> None:
            if isinstance(result, ZkvError):
                self._recorder.complete(token, self.moment_ns(), outcome=None, effect=result.effect)
                return
            assert isinstance(result, ScanPage)
            scan.add_page(result)
            rows = tuple([text(user_key) for user_key, _, _ in result.rows])
            self._next_page(token, scan, elements + rows, deadline_ms)

        self.send_admin(request, deadline_ms, add_page)

    def turn(self) -> None:
        """Run a turn with the program's clocks, because a request's conversion of its result can read them."""
        if self.own_machine is None:
            self._exchange()
            return
        before = machine.replaced(self.own_machine)
        try:
            self._exchange()
        finally:
            machine.replaced(before)

    def _exchange(self) -> None:
        """Update the connections, handle the received frames and timers, send requests, and finish ended calls."""
        arrivals, now_ms, router = self.drain(), self.now_ms(), self.router
        self._connect(now_ms)
        shortcuts, ended = self._shortcuts, list[Finished]()
        for arrival in arrivals:
            if arrival.channel == BROADCAST:
                router.on_broadcast(codec.decode_broadcast(arrival.body), now_ms)
            elif not shortcuts.open:
                self._lanes.receive(arrival.sender.decode(), codec.decode_to_client(arrival.body), now_ms)
            elif not shortcuts.receive(arrival.sender.decode(), codec.decode_to_client(arrival.body), now_ms, ended):
                shortcuts.hand_over(now_ms)
        if shortcuts.open and now_ms >= self.next_ms():
            shortcuts.hand_over(now_ms)
        self._lanes.advance(self._send, now_ms)
        router.tick(now_ms)
        for address, message in router.take_messages(now_ms):
            if not self._send(address, router.user.wrap(message) if router.user else message):
                router.send_failed(address, message, now_ms)
        finished = self._lanes.finished()
        shortcuts.router_finished(finished, now_ms)
        for token, result in ended + finished:
            self._finish(token, result)

    def _send(self, address: str, message: Message) -> bool:
        if address in self._links:
            frame = ReceivedFrame(ROUTER, self._identity.encode(), codec.encode(message))
            self.network.send(self.name, target_of(address), frame, doubled=False)
        return address in self._links

    def _traffic(self, address: str) -> Traffic:
        """Report the progress of a connection, as Linux does."""
        network, server = self.network, target_of(address)
        both = [network.quiet_us(self.name, server, ROUTER), network.quiet_us(server, self._identity, REPLIES)]
        known = [quiet_us // MS for quiet_us in both if quiet_us is not None]
        return Traffic(min(known)) if known else Traffic()

    def handle_idle_frames(self, arrivals: list[ReceivedFrame], now_ms: int) -> bool:
        """Whether all frames only announce the map version that the client has, so that they need no turn."""
        current = self.router.map_cache.map
        return all(arrival.channel == BROADCAST and known_version(arrival, current) for arrival in arrivals)

    def next_ms(self) -> int:
        """Return the earliest deadline of the router, the lanes and the shortcuts, on this process's clock."""
        return min(self._lanes.next_ms(), self._shortcuts.next_ms())

    def _connect(self, now_ms: int) -> None:
        """Report new and lost connections to the router, as socket monitors do."""
        known = self.router.endpoints.by_address
        for address in [address for address in self._links if address not in known]:
            del self._links[address]
        for address in list(known):
            process = self._process_at(target_of(address))
            link = self._links.get(address)
            if link is not None and (
                not process.alive or link != process.starts or address in self.router.endpoints.to_reconnect
            ):
                del self._links[address]
                self.router.endpoints.to_reconnect.discard(address)
                self.router.disconnected(address, now_ms)
            elif link is None and process.alive:
                self._links[address] = process.starts
                self.router.connected(address, now_ms)

    def _finish(self, token: object, result: object) -> None:
        if not isinstance(token, int):
            on_result = next(callback for request, callback in self._unrecorded if request is token)
            self._unrecorded = [pair for pair in self._unrecorded if pair[0] is not token]
            on_result(result)
            return
        call = self._calls.pop(token)
        kind = type(result).__name__ if isinstance(result, ZkvError) else "done"
        if isinstance(result, ZkvError) and not isinstance(result, ConditionFailed):
            kind += f" ({result.effect})"
        self.outcomes[kind] = self.outcomes.get(kind, 0) + 1
        self._record(token, call, result)

    def _finish_batch_operation(self, token: Token, key: bytes, call: RecordedCall, result: object) -> None:
        operation_result = (
            result.results.get(key, result) if isinstance(result, ZkvError) else cast(dict[bytes, object], result)[key]
        )
        if isinstance(operation_result, Receipt):
            self.outcomes["done"] = self.outcomes.get("done", 0) + 1
            self._record(token, call, operation_result)
            return
        kind = (
            f"{type(operation_result).__name__} ({operation_result.effect})"
            if isinstance(operation_result, ZkvError)
            else "done"
        )
        self.outcomes[kind] = self.outcomes.get(kind, 0) + 1
        now_ns = self.moment_ns()
        if isinstance(operation_result, ZkvError):
            self._recorder.complete(token, now_ns, outcome=None, effect=operation_result.effect)
        else:
            self._recorder.complete(token, now_ns, outcome=batch_outcome(call.verb, operation_result), effect="done")

    def _record(self, token: Token, call: RecordedCall, result: object) -> None:
        now_ns = self.moment_ns()
        if isinstance(result, ConditionFailed):
            outcome = Outcome(result.version or 0, failed=True)
            self._recorder.complete(token, now_ns, outcome=outcome, effect="none")
        elif isinstance(result, ZkvError):
            self._recorder.complete(token, now_ns, outcome=None, effect=result.effect)
        else:
            assert isinstance(result, Receipt)
            check_copies(call.request, result)
            if not result.committed:  # the write may still be lost or take effect
                self._recorder.complete(token, now_ns, outcome=None, effect="unknown")
                return
            # A read that did not allow stale values must be linearizable, even if its receipt states a staleness.
            stale_ms = result.stale_ms if result.stale_ms >= 0 and call.request.level == ANY_REPLICA else None
            outcome = outcome_of(call.verb, result)
            self._recorder.complete(token, now_ns, outcome=outcome, effect="done", stale_ms=stale_ms)

    def moment_ns(self) -> int:
        """Return the simulated time, extended so that it differs between events and keeps their order."""
        return self.world.moment_ns()


def check_copies(request: KeyRequest[object], receipt: Receipt[object]) -> None:
    """Raise InvariantViolation if a receipt has fewer copies than requested, or must be committed and is not.

    Only a write with w=1 may be uncommitted. Tables have three replicas. During a move there are one or two more, which
    does not change the minimum. A leader that lost its leadership before the reply to a majority write names no copies.
    """
    if request.kind != WRITE or (request.level == MAJORITY and receipt.committed and not receipt.holders):
        return
    copies_min = {MAJORITY: 2, ALL: 3}.get(request.level, request.level)
    may_be_uncommitted = request.level == 1 and not receipt.version
    if len(set(receipt.holders)) < copies_min or not (receipt.committed or may_be_uncommitted):
        raise InvariantViolation(f"a write with w={request.level} returned {receipt}")


def batch_outcome(verb: Verb, result: object) -> Outcome:
    """Convert one key's result in a batch (a value, a found flag or a version) to an outcome for the history."""
    match verb:
        case Verb.GET:
            value = cast(bytes | None, result)
            return Outcome(value=None if value is None else text(value), found=value is not None)
        case Verb.DELETE:
            return Outcome(found=bool(result))
        case _:
            return Outcome(cast(int, result))


def target_of(address: str) -> str:
    """Return the name of the process with this address."""
    return address.partition(":")[0]
