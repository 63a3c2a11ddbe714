"""Simulated locks, rows with a TTL, and waits for their changes (rule 34).

Clients compete for one lock in each table. A holder writes its token in a transaction that requires the lock. It renews
the lock, and releases it or lets it expire. Other rows are written once, alone or by a transaction over two
tables. They are read before and after their expiry, by gets, scans and waits.
"""

from collections.abc import Generator, Sequence
from typing import Final, cast

from zkv.core.client import operations as op
from zkv.core.client.operations import Receipt, VersionedValue
from zkv.core.client.scan import Scan, ScanPage
from zkv.core.client.transactions.change_waits import wait_for_row
from zkv.core.client.transactions.transaction import commit_request
from zkv.core.shard.atomic_batch import CheckVersion, IncrementWithTtl, PutWithTtl
from zkv.core.shard.commands import Put
from zkv.errors import ConditionFailed, Effect, ZkvError
from zkv.lab.sim.environment.world import MS, InvariantViolation, World
from zkv.lab.sim.processes.client import SimClient
from zkv.lab.sim.schedule import Schedule
from zkv.testing.checkers.expiry import ExpiringRow, Hold, RowRead, lock_findings, row_findings

_TABLES: Final = ("scattered", "ordered")
_LOCK: Final = b"lock"
_PROTECTED: Final = b"under lock"  # the row that a holder writes; it is not in the table of the lock
_PREFIXES: Final = (b"g/", b"x/")  # on both sides of the first split of the range table
_TTLS_MS: Final = (30, 200, 700, 2_000)
_DEADLINES_MS: Final = (20, 300, 3_000)
_ENDLESS_MS: Final = 600_000  # a wait that misses its change is still open when the run checks the recovery
_FINAL_MS: Final = 10_000
_PAUSE_US: Final = 100 * MS
_OUTSTANDING: Final = 3
_LOCKS: Final = 0.4  # the share of the scripts that take a lock
_COUNTERS: Final = 0.1
_COUNTER_S: Final = 3_600
_TRANSACTIONS: Final = 0.3  # the share of the rows that a transaction writes
_ENDLESS: Final = 0.1  # the share of the waits for an expiry that get `_ENDLESS_MS`
_READS_AT = (0.5, 0.95, 1.05, 1.3)  # a row is read at these multiples of its TTL

# A script yields a request with its deadline and gets the result or a ZkvError. Without a request, it pauses.
Step = tuple[object, int]
Script = Generator[Step, object]


class ExpiryLoad:
    """Takes locks and writes rows with a TTL on one client, and records the results for the final check.

    `clock_rate_max` is the highest rate of a node's clock, relative to the simulated time. It is None if clocks may
    jump ahead, so that a row may expire at any time.
    """

    def __init__(self, world: World, client: SimClient, clock_rate_max: float | None) -> None:
        self.holds: list[Hold] = []
        self.rows: dict[tuple[str, bytes], ExpiringRow] = {}
        self.running = 0  # the number of scripts in progress
        self._world = world
        self._client = client
        self._clock_rate_max = clock_rate_max
        self._rng = world.rng(f"expiry {client.name}")
        self._written = 0
        self.schedule = Schedule(world, self._rng, _PAUSE_US, self._next)

    def await_expiry(self, client: SimClient) -> None:
        """Start a script on `client` for each written row, which waits until the row has expired.

        It returns at once; `running` counts the scripts that still wait.
        """
        self._client = client
        for (table, key), row in self.rows.items():
            self._begin(self._await_end(table, key, row))

    def _next(self) -> None:
        if self._client.alive and self.running < _OUTSTANDING:
            choice = self._rng.random()
            self._begin(
                self._use_lock()
                if choice < _LOCKS
                else self._count()
                if choice < _LOCKS + _COUNTERS
                else self._use_row()
            )

    def _begin(self, script: Script) -> None:
        self.running += 1
        self._resume(script, None)

    def _resume(self, script: Script, result: object) -> None:
        try:
            request, time_ms = script.send(result)
        except StopIteration:
            self.running -= 1
            return
        if request is None:
            self._world.after(time_ms * MS, lambda: self._resume(script, None))
        else:
            self._client.send_admin(request, time_ms, lambda result: self._resume(script, result))

    def _step(self, request: object) -> Step:
        return request, self._rng.choice(_DEADLINES_MS)

    def _least_ms(self, ttl_ms: int) -> int:
        """Return the shortest simulated time after which a row with this TTL may expire."""
        return 0 if self._clock_rate_max is None else int(ttl_ms / self._clock_rate_max)

    def _use_lock(self) -> Script:
        """Take a lock with the requests of `client.lock`, write under it, and perhaps renew and release it.

        If another client has the lock, only wait until its row changes.
        """
        rng, table, ttl_ms = self._rng, self._rng.choice(_TABLES), self._rng.choice(_TTLS_MS)
        began_ns = self._client.moment_ns()
        token = yield self._step(op.put(_LOCK, self._client.name, table=table, if_absent=True, ttl_s=ttl_ms / 1_000))
        if isinstance(token, ConditionFailed):
            yield self._step(wait_for_row(table, _LOCK, token.version or 0))
        if not isinstance(token, int):
            return
        hold = Hold(table, token, self._least_ms(ttl_ms), began_ns, self._client.moment_ns(), is_abandoned=True)
        self.holds.append(hold)
        yield from self._write_protected(hold)
        while rng.random() < 0.5 and not hold.lost_ns:
            yield None, rng.randrange(ttl_ms)
            yield from self._confirm(hold, op.expire(_LOCK, ttl_ms / 1_000, table=table, if_version=token))
        if rng.random() < 0.5:
            hold.is_abandoned = False
            yield from self._confirm(hold, op.delete(_LOCK, table=table, if_version=token))

    def _write_protected(self, hold: Hold) -> Script:
        """Write the token to a row of the other table, in a transaction that requires the lock."""
        table = next(name for name in _TABLES if name != hold.lock)
        row = yield self._step(op.with_receipt(op.get(_PROTECTED, table=table)))
        if not isinstance(row, Receipt):
            return
        reads = [(table, CheckVersion(_PROTECTED, row.version or 0))]
        required, write = CheckVersion(_LOCK, hold.token), Put(_PROTECTED, b"%d" % hold.token)
        result = yield self._step(commit_request(reads, [(hold.lock, required), (table, write)]))
        if result is None:
            hold.replaced = int(row.result or b"0")
        elif isinstance(result, ConditionFailed):
            hold.lost_ns = self._client.moment_ns()

    def _confirm(self, hold: Hold, request: object) -> Script:
        """Send a renewal or release of the lock, and record the result in `hold`.

        Success sets `confirmed_ns`, and the first ConditionFailed sets `lost_ns`. Other errors leave `hold` unchanged.
        """
        asked_ns = self._client.moment_ns()
        result = yield self._step(request)
        if isinstance(result, ConditionFailed):
            hold.lost_ns = hold.lost_ns or self._client.moment_ns()
        elif not isinstance(result, ZkvError):
            hold.confirmed_ns = asked_ns

    def _count(self) -> Script:
        """Increment a new counter three times. Each increment must count once, and only the first may set the TTL."""
        self._written += 1
        table, key = self._rng.choice(_TABLES), f"g/{self._client.name}.{self._written}/counter".encode()
        for count in range(1, 4):
            total = yield self._step(op.increment(key, table=table, ttl_s=_COUNTER_S * count))
            if isinstance(total, ZkvError) or (self._clock_rate_max is None and total == 1 < count):
                return  # a clock that jumps can let the counter expire
            if total != count:
                raise InvariantViolation(f"increment {count} of the counter {key!r} has returned {total}")
        entry = yield self._step(op.get_entry(key, table=table))
        if (
            isinstance(entry, VersionedValue)
            and not 0 <= (entry.ttl_s if entry.ttl_s is not None else -1) < 1.5 * _COUNTER_S
        ):
            raise InvariantViolation(f"the counter {key!r} has the TTL {entry.ttl_s}, not that of its creation")

    def _use_row(self) -> Script:
        """Write a row with a TTL, and read it before and after its expiry."""
        rng, table, ttl_ms = self._rng, self._rng.choice(_TABLES), self._rng.choice(_TTLS_MS)
        self._written += 1
        key = rng.choice(_PREFIXES) + f"{self._client.name}.{self._written}/".encode()
        began_ns, tables = self._client.moment_ns(), [table]
        write, ttl_s = rng.choice(("put", "mput", "increment")), ttl_ms / 1_000
        request: object = op.put(key, b"", table=table, ttl_s=ttl_s)
        if write == "mput" and self._written % 2:  # as a restore writes them
            request = op.mput_with_ttls({key: (b"", ttl_ms), key[:-1] + b"+": (b"", ttl_ms - 1)}, table=table)
        elif write == "mput":
            request = op.mput({key: b"", key[:-1] + b"+": b""}, table=table, ttl_s=ttl_s)
        elif write == "increment":
            request = op.increment(key, table=table, ttl_s=ttl_s)
        if rng.random() < _TRANSACTIONS:
            tables = list(_TABLES)
            operation = IncrementWithTtl(key, 1, ttl_ms) if write == "increment" else PutWithTtl(key, b"", ttl_ms)
            request = commit_request((), [(name, operation) for name in tables])
        result = yield self._step(request)
        if isinstance(result, ZkvError) and result.results:  # an mput reports a result for each key
            result = result.results[key]
        effect: Effect = result.effect if isinstance(result, ZkvError) else "done"
        for one in tables:
            self.rows[one, key] = ExpiringRow(f"{one}/{key.decode()}", self._least_ms(ttl_ms), began_ns, effect, [])
        row = self.rows[table, key]
        for part in _READS_AT:
            yield None, max(0, int(part * ttl_ms) - (self._client.moment_ns() - began_ns) // 1_000_000)
            if table == "ordered" and rng.random() < 0.3:
                yield from self._scan(table, key, row)
            elif isinstance(result, int) and write != "increment" and rng.random() < 0.3:
                yield from self._wait(table, key, result, row)
            else:
                yield from self._get(table, key, row, rng.choice(_DEADLINES_MS))

    def _get(self, table: str, key: bytes, row: ExpiringRow, deadline_ms: int) -> Generator[Step, object, object]:
        asked_ns = self._client.moment_ns()
        entry = yield op.get_entry(key, table=table), deadline_ms
        if isinstance(entry, VersionedValue) and entry.ttl_s is None:
            raise InvariantViolation(f"the row {row.key} has lost its TTL")
        if not isinstance(entry, ZkvError):
            row.reads.append(RowRead(asked_ns, self._client.moment_ns(), entry is not None))
        return entry

    def _scan(self, table: str, key: bytes, row: ExpiringRow) -> Script:
        asked_ns, scan, is_found = self._client.moment_ns(), Scan(table, prefix=key), False
        while (request := scan.next_request()) is not None:
            page = yield self._step(request)
            if not isinstance(page, ScanPage):
                return
            scan.add_page(page)
            is_found = is_found or bool(page.rows)
        row.reads.append(RowRead(asked_ns, self._client.moment_ns(), is_found))

    def _wait(self, table: str, key: bytes, version: int, row: ExpiringRow) -> Script:
        """Wait for the row to change, which can only be its expiry. If it does, record a read that found no row."""
        asked_ns, request = self._client.moment_ns(), wait_for_row(table, key, version)
        has_changed = yield (request, _ENDLESS_MS) if self._rng.random() < _ENDLESS else self._step(request)
        if has_changed is True:
            row.reads.append(RowRead(asked_ns, self._client.moment_ns(), False))

    def _await_end(self, table: str, key: bytes, row: ExpiringRow) -> Script:
        while (entry := (yield from self._get(table, key, row, _FINAL_MS))) is not None:
            if not isinstance(entry, ZkvError):
                yield wait_for_row(table, key, cast(VersionedValue, entry).version), _FINAL_MS


def check_expiry(world: World, client: SimClient, loads: Sequence[ExpiryLoad], wait_us: int) -> list[str]:
    """Wait until each row has expired, and return the violations in the locks and rows of all clients.

    If a request or a row outlasts `wait_us`, that is the only failure returned.
    """

    def run_scripts() -> bool:
        return world.run(world.now_us + wait_us, lambda: not any(load.running for load in loads))

    if not run_scripts():
        return ["requests for locks or rows with a TTL have not ended"]
    for load in loads:
        load.await_expiry(client)
    if not run_scripts():
        return ["a row exists long after its expiry"]
    holds = [hold for load in loads for hold in load.holds]
    rows = [row for load in loads for row in load.rows.values()]
    return [str(finding) for finding in (*lock_findings(holds), *row_findings(rows))]
