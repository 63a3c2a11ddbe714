"""The operations of simulated clients: a mix of all kinds on a few keys, so that they conflict.

Some keys are registers and some are counters, one of which only increases. Each table also has a growing set, with one
row for each element, which clients read by scans. Every written value is unique, so a history shows which write a read
has returned. Conditions use versions that a client has seen recently.

Some seeds add further kinds of request (`ClientWorkload`), each with its own random generator.
"""

from collections.abc import Callable, Mapping, Sequence
from functools import partial
from random import Random
from typing import cast

from zkv.core.client import operations as op
from zkv.core.client.request import ANY_REPLICA, READ, KeyRequest
from zkv.core.client.scan import Scan
from zkv.core.shard.commands import ALL
from zkv.lab.sim.changefeeds import Consumer
from zkv.lab.sim.environment.world import MS, SECOND, World
from zkv.lab.sim.expiry import ExpiryLoad
from zkv.lab.sim.faults.swarm import READ_CACHE, Swarm
from zkv.lab.sim.large_values import LargeValueLoad
from zkv.lab.sim.mixed_transactions import MixedTransactions
from zkv.lab.sim.processes.client import PagedScan, RecordedCall, SimClient
from zkv.lab.sim.queues import QueueLoad
from zkv.lab.sim.quotas import CacheLoad
from zkv.lab.sim.schedule import Schedule
from zkv.lab.sim.shortcut_callers import ShortcutCallers
from zkv.lab.sim.transfers import Transfers
from zkv.testing.checkers.history import Args, Recorder, Verb, text

TABLES = ("scattered", "ordered")
TABLES_MAX = 4  # including tables that are created during faults
REGISTERS = tuple(f"r{number}".encode() for number in range(5))
COUNTERS = tuple(f"c{number}".encode() for number in range(3))
RISING = COUNTERS[0]
ELEMENTS = b"e"  # key prefix of a set's rows
_OUTSTANDING = 6
_BATCH_PROBABILITY = 0.1  # probability of each further kind, whenever a client sends requests
_LEVEL_PROBABILITY = 0.3
_SHORT_DEADLINE_PROBABILITY = 0.2
_PAGES_PROBABILITY = 0.1
_DEADLINES_MS = (300, 1_500, 5_000)
_SHORT_DEADLINES_MS = (1, 3, 10, 30, 100)  # close to the usual response time, so many requests time out
_HOT_READ_US = 12 * MS
_HOT_WRITE_PROBABILITY = 0.02
_HOT_MISS_PROBABILITY = 0.3  # the other reads end at a miss, which costs no messages
_SERIES_POLL_US = 200
_REST_US = 300 * SECOND


class ClientWorkload:
    """Sends the random operations of one client to `tables`, a list that may grow during the run.

    `operations_max` limits the number of operations; 0 means no limit. `swarm` names the further kinds of load that the
    seed has drawn:

    - "batches" writes, deletes or reads several keys in one request.
    - "levels" uses other `w` and `r` levels, and "haste" sets short deadlines.
    - "pages" scans a set in small pages.
    - "transactions" transfers amounts between accounts, and reads and writes a few rows in many ways.
    - "changefeeds" reads the changes of a table.
    - "expiry" takes locks, writes rows with a TTL, and waits for changes.
    - "queue" puts and claims the jobs of work queues.
    - "quota" lets the first client overfill a table with a quota.
    - "large values" uploads and reads large values.
    - "read cache" reads a few keys again and again.
    """

    def __init__(
        self,
        world: World,
        client: SimClient,
        recorder: Recorder,
        tables: Sequence[str],
        pause_us: int,
        operations_max: int,
        swarm: Swarm,
    ) -> None:
        kinds = swarm.kinds
        self.asked = 0
        self.shortcut_callers: ShortcutCallers | None = None
        self._tables = tables
        self._operations_max = operations_max
        self._period = 0  # counts starts and stops: requests scheduled in an earlier period are void
        self._rest = False
        self._world = world
        self._client = client
        self._recorder = recorder
        self._pause_us = pause_us
        self._rng = world.rng(f"load {client.name}")
        self._sets = world.rng(f"sets {client.name}")
        extra_load: dict[str, Callable[[Random], None]] = {
            "batches": self._send_batch,
            "levels": self._send_with_level,
            "haste": self._send_with_short_deadline,
            "pages": self._scan_pages,
        }
        self._extra_load = [
            (ask, world.rng(f"{kind} {client.name}")) for kind, ask in extra_load.items() if kind in kinds
        ]
        self.transfers = Transfers(world, client, pause_us) if "transactions" in kinds else None
        self.mixed = MixedTransactions(world, client, pause_us) if "transactions" in kinds else None
        self.expiry = ExpiryLoad(world, client, swarm.clock_rate_max) if "expiry" in kinds else None
        self.queue = QueueLoad(world, client, swarm) if "queue" in kinds else None
        self.cache = CacheLoad(world, client) if "quota" in kinds and client.name == "client1" else None
        self.large = LargeValueLoad(world, client) if "large values" in kinds else None
        scheduled = (self.large, self.cache, self.transfers, self.mixed, self.expiry, self.queue)
        self.schedules = [load.schedule for load in scheduled if load is not None]
        if READ_CACHE in kinds:
            hot = world.rng(f"hot reads {client.name}")
            self.schedules.append(Schedule(world, hot, _HOT_READ_US, partial(self._use_hot_key, hot)))
        watched = world.rng(f"watched table {client.name}").choice(TABLES)
        self.consumer = Consumer(world, client, watched) if "changefeeds" in kinds else None
        self._added = 0
        self._versions: dict[bytes, int] = {}
        self._recorded = 0

    def start(self, *, rest: bool = False) -> None:
        """Start to send requests, and to read the changefeed if the run has one.

        With `rest`, the requests are minutes apart, and loads with a schedule of their own, such as queues, stay off.
        """
        self._period += 1
        self._rest = rest
        self._later(self._rng.randrange(self._pause_us))
        for schedule in [] if rest else self.schedules:
            schedule.start()
        if self.consumer is not None:
            self.consumer.start()

    def stop(self) -> None:
        """Stop sending requests."""
        self._period += 1
        for schedule in self.schedules:
            schedule.stop()
        if self.consumer is not None:
            self.consumer.stop()

    def _later(self, delay_us: int) -> None:
        period = self._period
        self._world.after(delay_us, lambda: self._next() if period == self._period else None)

    def _next(self) -> None:
        if 0 < self._operations_max <= self.asked:
            return
        if self.shortcut_callers is not None and not self._rest and self.shortcut_callers.continues(self):
            self._continue_series()
            return
        if self._client.alive and self._client.pending_calls < _OUTSTANDING:
            self._record_versions()
            # Operations that are sent together become one request group for each shard.
            for _ in range(self._rng.choice([1, 1, 1, 2, 5])):
                self.asked += 1
                deadline_ms = self._rng.choice(_DEADLINES_MS)
                self._client.submit(self._draw(self._rng), deadline_ms)
            self._use_set(self._sets)
            for send_extra, rng in self._extra_load:
                send_extra(rng)
        pause_us = _REST_US if self._rest else self._pause_us
        self._later(int(self._rng.expovariate(1.0) * pause_us) + MS // 10)

    def _continue_series(self) -> None:
        """As the lone caller, send one request if the last one has ended, and schedule the next step very soon."""
        if self._client.alive and not self._client.pending_calls:
            self._record_versions()
            self.asked += 1
            self._client.submit(self._draw(self._rng), self._rng.choice(_DEADLINES_MS))
        self._later(_SERIES_POLL_US)

    def _use_hot_key(self, rng: Random) -> None:
        """Read, or rarely write, one of a few keys, so that the read cache has hits.

        A client with too many open requests sends nothing, but still reads its cache.
        """
        table, key = rng.choice(TABLES), rng.choice(REGISTERS[:2])
        call = recorded_call(table, key, Verb.GET, Args(), op.get(key, table=table))
        draw = rng.random() if self._client.pending_calls < _OUTSTANDING else 1
        if draw < _HOT_WRITE_PROBABILITY:
            self.asked += 1
            value = f"{self._client.name}.{self.asked}"
            put = recorded_call(table, key, Verb.PUT, Args(value), op.put(key, value, table=table))
            self._client.submit(put, _DEADLINES_MS[1])
        elif draw < _HOT_MISS_PROBABILITY:
            self._client.submit(call, _DEADLINES_MS[0])
        else:
            self._client.try_cache(call)

    def _record_versions(self) -> None:
        """Remember each key's version from the recent replies of all clients, for later conditional writes."""
        calls = self._recorder.calls
        for call in calls[self._recorded :]:
            if call.outcome is not None and call.outcome.version:
                self._versions[call.key.encode("latin-1")] = call.outcome.version
        self._recorded = max(0, len(calls) - 20)

    def _draw(self, rng: Random) -> RecordedCall:
        table = rng.choice(self._tables)
        counter = rng.random() < 0.35
        key = rng.choice(COUNTERS if counter else REGISTERS)
        if rng.random() < 0.35:
            level = "any" if rng.random() < 0.2 else "linearizable"
            return recorded_call(table, key, Verb.GET, Args(), op.get(key, table=table, r=level))
        if counter:
            by = rng.choice([1, 1, 1, 2] if key == RISING else [1, 1, 1, 2, -1])
            return recorded_call(table, key, Verb.INCREMENT, Args(by=by), op.increment(key, by, table=table))
        version = self._versions.get(history_key(table, key), 1)
        return write(rng, table, key, value=f"{self._client.name}.{self.asked}", version=version)

    def _use_set(self, rng: Random) -> None:
        """Sometimes add an element to a set, or read a whole set."""
        table, draw = rng.choice(self._tables), rng.random()
        if draw < 0.1:
            self.asked += 1
            self._added += 1
            element = ELEMENTS + f"{self._client.name}.{self._added}".encode()
            request = op.with_receipt(op.put(element, b"", table=table))
            self._client.submit(RecordedCall(set_of(table), Verb.ADD, Args(text(element)), request), 1_500)
        elif draw < 0.15:
            self.asked += 1
            self._client.read_set(set_of(table), elements_of(table), 1_500)

    def _send_batch(self, rng: Random) -> None:
        """Sometimes send a batch."""
        if rng.random() <= _BATCH_PROBABILITY:
            calls, request = self._draw_batch(rng)
            self._client.submit_batch(calls, request, rng.choice(_DEADLINES_MS))

    def _send_with_level(self, rng: Random) -> None:
        """Sometimes use another write level, or read from any replica. Some of these requests are batches."""
        if rng.random() > _LEVEL_PROBABILITY:
            return
        if rng.random() < 0.3:
            calls, request = self._draw_batch(rng)
            set_level(request, rng)
            receipts = op.with_receipts(cast(KeyRequest[dict[bytes, object]], request))
            self._client.submit_batch(calls, receipts, rng.choice(_DEADLINES_MS))
            return
        self.asked += 1
        call = self._draw(rng)
        set_level(call.request, rng)
        self._client.submit(call, rng.choice(_DEADLINES_MS))

    def _send_with_short_deadline(self, rng: Random) -> None:
        """Sometimes send a request with a deadline that is probably too short."""
        if rng.random() > _SHORT_DEADLINE_PROBABILITY:
            return
        if rng.random() < 0.3:
            calls, request = self._draw_batch(rng)
            self._client.submit_batch(calls, request, rng.choice(_SHORT_DEADLINES_MS))
            return
        self.asked += 1
        self._client.submit(self._draw(rng), rng.choice(_SHORT_DEADLINES_MS))

    def _scan_pages(self, rng: Random) -> None:
        """Sometimes read a whole set in small pages."""
        if rng.random() > _PAGES_PROBABILITY:
            return
        self.asked += 1
        table = rng.choice(self._tables)
        self._client.read_set(set_of(table), PagedScan(table, ELEMENTS, rng), 1_500)

    def _draw_batch(self, rng: Random) -> tuple[dict[bytes, RecordedCall], KeyRequest[object]]:
        table, verb = rng.choice(self._tables), rng.choice([Verb.PUT, Verb.PUT, Verb.DELETE, Verb.GET])
        keys = rng.sample(REGISTERS + COUNTERS if verb is Verb.GET else REGISTERS, rng.choice([2, 3, 5]))
        self.asked += len(keys)
        values = {key: f"{self._client.name}.{self.asked}.{number}" for number, key in enumerate(keys)}
        request = batch(table, verb, values, w=rng.choice(["majority", "majority", "all"]))
        arguments = {key: Args(value) if verb is Verb.PUT else Args() for key, value in values.items()}
        return {
            key: RecordedCall(history_key(table, key), verb, args, request) for key, args in arguments.items()
        }, request


def set_level(request: KeyRequest[object], rng: Random) -> None:
    """Set `r=any` on a read, and one of the allowed `w` levels on a write."""
    if request.kind == READ:
        request.level = ANY_REPLICA
        return
    allows_early_reply = all(map(op.is_unconditional, request.items))
    request.level = rng.choice([1, 1, 1, 2, 3, ALL] if allows_early_reply else [2, 3, ALL])


def batch(table: str, verb: Verb, values: Mapping[bytes, str], *, w: str) -> KeyRequest[object]:
    """Build one put, delete or get for all keys of `values`. Only a put uses the values."""
    match verb:
        case Verb.PUT:
            return op.mput(values, table=table, w=w)
        case Verb.DELETE:
            return op.mdelete(values, table=table, w=w)
        case _:
            return op.mget(values, table=table)


def recorded_call(table: str, key: bytes, verb: Verb, args: Args, request: KeyRequest[object]) -> RecordedCall:
    """Wrap a request for the history. The request then asks for a receipt, which shows the version of the row."""
    return RecordedCall(history_key(table, key), verb, args, op.with_receipt(request))


def write(rng: Random, table: str, key: bytes, *, value: str, version: int) -> RecordedCall:
    """Draw a put or delete of a register. If the write has a condition on the version, it expects `version`."""
    match rng.choice([Verb.PUT, Verb.PUT, Verb.PUT_IF_VERSION, Verb.PUT_IF_ABSENT, Verb.DELETE]):
        case Verb.PUT_IF_VERSION as verb:
            request = op.put(key, value, table=table, if_version=version)
            return recorded_call(table, key, verb, Args(value, version=version), request)
        case Verb.PUT_IF_ABSENT as verb:
            return recorded_call(table, key, verb, Args(value), op.put(key, value, table=table, if_absent=True))
        case Verb.DELETE as verb:
            expected = version if rng.random() < 0.3 else None
            removal: KeyRequest[bool] = op.delete(key, table=table, if_version=expected)
            return recorded_call(table, key, verb, Args(version=expected), removal)
        case verb:
            return recorded_call(table, key, verb, Args(value), op.put(key, value, table=table))


def final_reads(tables: Sequence[str]) -> list[RecordedCall]:
    """Return a linearizable get for each register and counter of these tables, for the caller to submit."""
    return [
        recorded_call(table, key, Verb.GET, Args(), op.get(key, table=table))
        for table in tables
        for key in (*REGISTERS, *COUNTERS)
    ]


def set_of(table: str) -> bytes:
    """Return the key under which the history records the operations on a table's set."""
    return history_key(table, b"set")


def elements_of(table: str) -> Scan:
    """Return a scan of all elements of a table's set."""
    return Scan(table, prefix=ELEMENTS)


def history_key(table: str, key: bytes) -> bytes:
    """Return the key under which the history records a row. It begins with the name of the table."""
    return table.encode() + b"/" + key
