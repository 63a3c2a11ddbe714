"""Simulated transactions that read and write the same few rows, for the check of strict serializability.

Each transaction reads some registers and perhaps a range. It writes some of the registers that it has read, and perhaps
a new row of a range. So the load has lost updates, write skew and phantoms, unless the store prevents them. Plain reads
and writes use the same rows. Now and then, a client ends during a commit and starts again.
"""

from collections.abc import Callable, Sequence
from functools import partial

from zkv.core.client import operations as op
from zkv.core.client.operations import Receipt
from zkv.core.client.scan import Scan, ScanPage
from zkv.core.client.transactions.reads import ReadValue
from zkv.core.client.transactions.transaction import TransactionBuffer
from zkv.core.shard.commands import Put, PutIf
from zkv.errors import ZkvError
from zkv.lab.sim.environment.world import MS, World
from zkv.lab.sim.processes.client import SimClient
from zkv.lab.sim.schedule import Schedule
from zkv.testing.checkers.serializability import Key, ReadRange, ReadRow, Transaction, violations

REGISTERS: tuple[Key, ...] = (
    ("ordered", b"b1"),
    ("ordered", b"b2"),
    ("ordered", b"t1"),
    ("scattered", b"b1"),
    ("scattered", b"b2"),
)
RANGES = (("ordered", b"n/", b"n0"), ("ordered", b"w/", b"w0"))
_DEADLINES_MS = (20, 300, 3_000)
_FINAL_MS = 10_000
_OUTSTANDING = 3
_PLAIN = 0.3  # the share of the operations that use one key without a transaction
_READ_ONLY = 0.25  # the share of the transactions that write nothing
_PAIRS = 0.4  # the probability that a second transaction writes what the first only reads: write skew
_RANGE = 0.3  # the share of the transactions that read a range
_NEW_ROW_READ = 0.5  # the probability that a writing transaction adds a row to the range that it has read
_NEW_ROW = 0.1  # the probability that a writing transaction without a range adds a row
_CRASH = 0.02  # the share of the commits during which the client crashes


class MixedTransactions:
    """Runs random transactions on one client, and records their reads and writes in `history`."""

    def __init__(self, world: World, client: SimClient, pause_us: int) -> None:
        self.history: list[Transaction] = []
        self._world = world
        self._client = client
        self._rng = world.rng(f"mixed transactions {client.name}")
        self._open = 0
        self._may_crash = True
        self.schedule = Schedule(world, self._rng, pause_us, self._next)

    def read_all(self) -> None:
        """Start a transaction that reads all registers and ranges, for the final check. It does not wait for it."""
        self._may_crash = False
        self._begin(REGISTERS, RANGES, None, _FINAL_MS)

    def _next(self) -> None:
        rng = self._rng
        if self._client.alive and self._open < _OUTSTANDING:
            deadline_ms = rng.choice(_DEADLINES_MS)
            if rng.random() < _PLAIN:
                self._send_plain(rng.choice(REGISTERS), deadline_ms)
            else:
                registers = rng.sample(REGISTERS, rng.choice([1, 2, 2, 3]))
                ranges = [rng.choice(RANGES)] if rng.random() < _RANGE else []
                written = None if rng.random() < _READ_ONLY else registers[: rng.randrange(len(registers) + 1)]
                self._begin(registers, ranges, written, deadline_ms)
                if written is not None and rng.random() < _PAIRS:
                    others = registers[len(written) :]
                    read = dict.fromkeys([*registers[: rng.randrange(1, 3)], *others])
                    self._begin(list(read), [], others, deadline_ms)

    def _new(self) -> Transaction:
        self._open += 1
        transaction = Transaction(f"{self._client.name} {len(self.history) + 1}", self._client.moment_ns())
        self.history.append(transaction)
        return transaction

    def _end(self, transaction: Transaction, result: object) -> None:
        self._open -= 1
        if isinstance(result, ZkvError):
            transaction.effect = result.effect
        else:
            transaction.effect, transaction.ended_ns = "done", self._client.moment_ns()

    def _send_plain(self, key: Key, deadline_ms: int) -> None:
        """Read or write one register without a transaction."""
        transaction = self._new()
        table, name = key
        if self._rng.random() < 0.5:

            def on_row(result: object) -> None:
                if isinstance(result, Receipt):
                    transaction.reads[key] = ReadRow(result.version or 0, result.result)
                self._end(transaction, result)

            self._client.send_admin(op.with_receipt(op.get(name, table=table)), deadline_ms, on_row)
            return
        value = transaction.writes[key] = transaction.name.encode()

        def on_written(result: object) -> None:
            if isinstance(result, Receipt):
                transaction.versions[key] = result.version or 0
            self._end(transaction, result)

        self._client.send_admin(op.with_receipt(op.put(name, value, table=table)), deadline_ms, on_written)

    def _begin(
        self,
        registers: Sequence[Key],
        ranges: Sequence[tuple[str, bytes, bytes]],
        written: Sequence[Key] | None,
        limit_ms: int,
    ) -> None:
        """Read the registers and ranges concurrently, and then commit writes to `written`. A failed read ends it.

        The transaction sometimes also adds a row to a range. If `written` is None, it only validates its reads.
        `limit_ms` is the deadline of each request.
        """
        transaction, buffer = self._new(), TransactionBuffer()
        errors: list[object] = []
        unread = [*registers, *ranges]

        def finished(what: object, error: object = None) -> None:
            unread.remove(what)  # type: ignore[arg-type]  # a register or a range
            errors.extend([error] if error else [])
            if not unread and errors:
                self._open -= 1
                transaction.effect = "none"
            elif not unread:
                self._commit(transaction, buffer, written, limit_ms)

        def on_row(key: Key, result: object) -> None:
            if isinstance(result, Receipt):
                transaction.reads[key] = ReadRow(result.version or 0, result.result)
                buffer.row_read(*key, ReadValue(result.result, result.version or 0), check=True)
                finished(key)
            else:
                finished(key, result)

        for key in registers:
            request = op.with_receipt(op.get(key[1], table=key[0]))
            self._client.send_admin(request, limit_ms, partial(on_row, key))
        for place in ranges:
            self._read_range(transaction, buffer, place, limit_ms, partial(finished, place))

    def _read_range(
        self,
        transaction: Transaction,
        buffer: TransactionBuffer,
        place: tuple[str, bytes, bytes],
        limit_ms: int,
        finished: Callable[[object], None],
    ) -> None:
        table, start, end = place
        scan, pages = Scan(table, start=start, end=end), list[ScanPage]()

        def on_page(page: object) -> None:
            if not isinstance(page, ScanPage):
                finished(page)
                return
            pages.append(page)
            scan.add_page(page)
            read_page()

        def read_page() -> None:
            request = scan.next_request()
            if request is not None:
                self._client.send_admin(request, limit_ms, on_page)
                return
            buffer.range_read(table, start, end, pages)
            rows = {key: ReadRow(version, value) for page in pages for key, version, value in page.rows}
            transaction.ranges.append(ReadRange(table, start, end, rows))
            finished(None)

        read_page()

    def _commit(
        self, transaction: Transaction, buffer: TransactionBuffer, written: Sequence[Key] | None, limit_ms: int
    ) -> None:
        for table, key in written or ():
            value = transaction.writes[table, key] = transaction.name.encode()
            buffer.write(table, Put(key, value))
        if written is not None and self._rng.random() < (_NEW_ROW_READ if transaction.ranges else _NEW_ROW):
            table, start, *_ = transaction.ranges[0] if transaction.ranges else self._rng.choice(RANGES)
            new = table, start + transaction.name.encode()
            transaction.reads[new] = ReadRow(0, None)
            value = transaction.writes[new] = transaction.name.encode()
            buffer.write(table, PutIf(new[1], value, 0))
        self._client.send_admin(buffer.commit(), limit_ms, partial(self._end, transaction))
        if self._rng.random() < _CRASH and self._may_crash:
            self._world.after(self._rng.randrange(5 * MS), self._client.crash)


def check_transactions(world: World, loads: Sequence[MixedTransactions], wait_us: int) -> list[str]:
    """Let each client read all rows once more, and return the violations of strict serializability.

    If none of these reads succeeds within `wait_us`, that is the only failure returned.
    """
    for load in loads:
        load.read_all()
    last = [load.history[-1] for load in loads]
    world.run(world.now_us + wait_us, lambda: all(transaction.effect != "unknown" for transaction in last))
    if not any(transaction.effect == "done" for transaction in last):
        return ["no transaction can read the rows after the last fault"]
    return violations([transaction for load in loads for transaction in load.history])
