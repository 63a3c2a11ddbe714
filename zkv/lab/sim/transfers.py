"""Simulated transfers between accounts, by transactions over several shards and tables (rules 26 to 33).

All accounts begin without a row, which counts as 0, so the balances always add up to 0. Each transfer also writes one
marker row in each table, or several if parts are tiny. So the end of a run shows whether a transfer took effect in
part. Some transactions prepare in one shard and never commit, as if their client had ended. Consistent snapshots must
show whole transfers (rule 35).
"""

from collections.abc import Callable, Sequence
from functools import partial

from zkv import limits
from zkv.core.client import operations as op
from zkv.core.client.operations import Receipt
from zkv.core.client.request import WRITE, AtomicRequest
from zkv.core.client.scan import Scan, ScanPage
from zkv.core.client.transactions.open_snapshot import OpenSnapshot
from zkv.core.client.transactions.snapshot_requests import CloseRequest, EntryPage, SnapshotRequest, TableReader
from zkv.core.client.transactions.transaction import commit_request
from zkv.core.shard.atomic_batch import AtomicOperation, CheckVersion
from zkv.core.shard.commands import MAJORITY, Put
from zkv.core.shard.transactions.records import CommitShard
from zkv.core.shardmap.partitioner import partition_key
from zkv.errors import ZkvError
from zkv.lab.sim.environment.world import InvariantViolation, World
from zkv.lab.sim.processes.client import SimClient
from zkv.lab.sim.schedule import Schedule

ACCOUNTS = tuple((table, key) for table in ("scattered", "ordered") for key in (b"account1", b"p", b"s", b"z"))
MARKERS = b"transfer/"
_TABLES = ("scattered", "ordered")
_DEADLINES_MS = (20, 300, 3_000)
_FINAL_MS = 10_000
_OUTSTANDING = 3
_ABANDONED = 0.1  # the share of the actions that prepare a transfer and never commit it
_AUDITS = 0.3
_SNAPSHOTS = 0.1  # the share of the actions that audit by a snapshot; they count towards `_AUDITS`

Account = tuple[str, bytes]
Operations = list[tuple[str, AtomicOperation]]


class Transfers:
    """Transfers amounts between accounts on one client, and audits their sum.

    `effects` maps the key of each marker row to the effect that its transfer has reported: "done", "none" or "unknown".
    """

    def __init__(self, world: World, client: SimClient, pause_us: int) -> None:
        self.effects: dict[bytes, str] = {}
        self.audits = 0
        self.snapshots = 0
        self._client = client
        self._rng = world.rng(f"transfers {client.name}")
        self._open = 0
        self.schedule = Schedule(world, self._rng, pause_us, self._next)

    def _next(self) -> None:
        if self._client.alive and self._open < _OUTSTANDING:
            draw, deadline_ms = self._rng.random(), self._rng.choice(_DEADLINES_MS)
            if draw < _SNAPSHOTS:
                self.read_snapshot(deadline_ms)
            elif draw < _AUDITS:
                self.audit(deadline_ms)
            else:
                accounts = self._rng.sample(ACCOUNTS, self._rng.choice([2, 2, 3]))
                is_abandoned = draw < _AUDITS + _ABANDONED
                self._read(accounts, deadline_ms, self._abandon if is_abandoned else self._transfer)

    def audit(self, deadline_ms: int) -> None:
        """Start a transaction that reads all accounts. If it commits, their sum must be 0."""

        def validate(rows: dict[Account, Receipt[bytes | None]], deadline_ms: int) -> None:
            total = sum(_balance(row) for row in rows.values())

            def on_result(result: object) -> None:
                self._open -= 1
                if result is None:
                    self.audits += 1
                    if total:
                        raise InvariantViolation(f"a transaction of {self._client.name} has read the sum {total}")

            self._client.send_admin(commit_request(_checks(rows), ()), deadline_ms, on_result)

        self._read(ACCOUNTS, deadline_ms, validate)

    def read_snapshot(self, deadline_ms: int) -> None:
        """Start to read all accounts and markers in a consistent snapshot, which must show only whole transfers."""
        self._open += 1
        rows: dict[Account, bytes] = {}

        def on_opened(snapshot: object) -> None:
            if isinstance(snapshot, OpenSnapshot):
                read_table(snapshot, [TableReader(snapshot, table) for table in _TABLES])
            else:
                self._open -= 1

        def read_table(snapshot: OpenSnapshot, readers: list[TableReader]) -> None:
            request = readers[-1].next_request()
            if request is not None:
                self._client.send_admin(request, deadline_ms, partial(on_page, snapshot, readers))
            elif len(readers) > 1:
                read_table(snapshot, readers[:-1])
            else:
                self._check_snapshot(rows)
                close(snapshot)

        def on_page(snapshot: OpenSnapshot, readers: list[TableReader], page: object) -> None:
            if not isinstance(page, EntryPage):
                close(snapshot)
                return
            readers[-1].add_page(page)
            rows.update({(_TABLES[len(readers) - 1], entry.key): entry.value for entry in page.entries})
            read_table(snapshot, readers)

        def close(snapshot: OpenSnapshot) -> None:
            self._client.send_admin(CloseRequest(snapshot.number), deadline_ms, on_closed)

        def on_closed(_: object) -> None:
            self._open -= 1

        self._client.send_admin(SnapshotRequest(_TABLES), deadline_ms, on_opened)

    def _check_snapshot(self, rows: dict[Account, bytes]) -> None:
        self.snapshots += 1
        total = sum(int(rows.get(account, b"0")) for account in ACCOUNTS)
        one, other = ({key for table, key in rows if table == name and key.startswith(MARKERS)} for name in _TABLES)
        if total or one != other:
            raise InvariantViolation(
                f"a snapshot of {self._client.name} has the sum {total}, and {one ^ other} in part"
            )

    def _read(
        self,
        accounts: Sequence[Account],
        deadline_ms: int,
        then: Callable[[dict[Account, Receipt[bytes | None]], int], None],
    ) -> None:
        self._open += 1
        rows: dict[Account, object] = {}

        def on_row(account: Account, result: object) -> None:
            rows[account] = result
            if len(rows) < len(accounts):
                return
            found = {read: row for read, row in rows.items() if isinstance(row, Receipt)}
            if len(found) == len(accounts):
                then(found, deadline_ms)
            else:
                self._open -= 1

        for account in accounts:
            request = op.with_receipt(op.get(account[1], table=account[0]))
            self._client.send_admin(request, deadline_ms, partial(on_row, account))

    def _transfer(self, rows: dict[Account, Receipt[bytes | None]], deadline_ms: int) -> None:
        marker = MARKERS + f"{self._client.name}.{len(self.effects)}".encode()
        has_parts = limits.PART_OPERATIONS_MAX < limits.BATCH_OPERATIONS_MAX
        markers = (
            [b"%b.%d" % (marker, number) for number in range(self._rng.randrange(1, 7))] if has_parts else [marker]
        )
        amount = self._rng.randrange(1, 100)
        writes: Operations = [(table, Put(part, b"")) for table in _TABLES for part in markers]
        for place, ((table, key), row) in enumerate(rows.items()):
            change = -amount * (len(rows) - 1) if place == 0 else amount
            writes.append((table, Put(key, b"%d" % (_balance(row) + change))))
        self.effects |= dict.fromkeys(markers, "unknown")

        def on_result(result: object) -> None:
            self._open -= 1
            self.effects |= dict.fromkeys(markers, result.effect if isinstance(result, ZkvError) else "done")

        self._client.send_admin(commit_request(_checks(rows), writes), deadline_ms, on_result)

    def _abandon(self, rows: dict[Account, Receipt[bytes | None]], deadline_ms: int) -> None:
        """Prepare a write in one shard, and never commit it.

        It does nothing if the first two accounts are in one table, or the client has no map or no free sequence
        numbers.
        """
        (table, key), (other_table, other_key) = list(rows)[:2]
        shard_map = self._client.router.map_cache.map
        session = self._client.router.sessions.current
        if shard_map is None or table == other_table or session.room() < 2:
            self._open -= 1
            return
        never_sent, prepared = session.allot(1), session.allot(1)  # one session, since it identifies the commit record
        write = (Put(key, b"1000000"),)
        request = AtomicRequest[object](WRITE, table, MAJORITY, write, lambda *_: None, 64, single=False)
        home = shard_map.tables_by_name[other_table]
        place = partition_key(home.partitioner, other_key)
        request.commit_shard = CommitShard(home.table, place, never_sent.first, shard_map.version)

        def on_result(_: object) -> None:
            self._open -= 1
            never_sent.unanswered = 0

        self._client.send_numbered(request, prepared, deadline_ms, on_result)


def check_transfers(world: World, client: SimClient, loads: Sequence[Transfers], wait_us: int) -> list[str]:
    """Read the marker rows. Return the transfers that took effect in part, or whose reported effect is wrong."""
    found: dict[str, set[bytes]] = {table: set() for table in _TABLES}
    finished: list[str] = []

    def read_page(table: str, scan: Scan, page: object) -> None:
        if isinstance(page, ScanPage):
            scan.add_page(page)
            found[table].update(key for key, _, _ in page.rows)
        request = scan.next_request()
        if request is None:
            finished.append(table)
        else:
            client.send_admin(request, _FINAL_MS, lambda page: read_page(table, scan, page))

    for table in _TABLES:
        read_page(table, Scan(table, prefix=MARKERS), None)
    if not world.run(world.now_us + wait_us, lambda: len(finished) == len(_TABLES)):
        return ["the marker rows of the transfers cannot be read"]
    one, other = (found[table] for table in _TABLES)
    failures = [f"transfer {marker!r} took effect in part" for marker in sorted(one ^ other)]
    for load in loads:
        for marker, effect in load.effects.items():
            if (effect == "done" and marker not in one) or (effect == "none" and marker in one):
                failures.append(f"transfer {marker!r} returned effect {effect}, which is wrong")
    return failures


def _checks(rows: dict[Account, Receipt[bytes | None]]) -> Operations:
    return [(table, CheckVersion(key, row.version or 0)) for (table, key), row in rows.items()]


def _balance(row: Receipt[bytes | None]) -> int:
    return int(row.result or b"0")
