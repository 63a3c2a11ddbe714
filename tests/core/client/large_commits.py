"""A simulated cluster for transactions that write many rows."""

from collections.abc import Callable
from typing import Any

from zkv.core.client.scan import Scan
from zkv.core.client.transactions.transaction import commit_request
from zkv.core.shard.atomic_batch import AtomicOperation
from zkv.core.shard.commands import Put
from zkv.core.shard.transactions.locks import TransactionTable
from zkv.lab.sim.environment.world import MS, SECOND
from zkv.lab.sim.faults.swarm import FAULT_KINDS
from zkv.lab.sim.plan import Plan
from zkv.lab.sim.run import Run

TABLE = "ordered"  # has two shards, split at b"r"
ROWS = {b"%c%03d" % (letter, number): b"v" for number in range(60) for letter in b"abt"}
PUTS = [Put(key, value) for key, value in ROWS.items()]


class Site:
    """A cluster without faults, and two clients."""

    def __init__(self) -> None:
        run = Run(1, Plan(quiet=True, clients=2, without=FAULT_KINDS), None)
        run.cluster.start()
        run._create_clients()
        run._create_tables()
        self.testbed = run._testbed
        self.world, self.cluster, (self.writer, self.other) = run.world, run.cluster, run.clients

    def until(self, condition: Callable[[], object]) -> None:
        end_us = self.world.now_us + 20 * SECOND
        while not condition():
            assert self.world.now_us < end_us
            self.world.run(self.world.now_us + MS // 4)

    def ask(self, request: object, timeout_ms: int = 10_000) -> Any:
        results: list[object] = []
        self.other.send_admin(request, timeout_ms, results.append)
        self.until(lambda: results)
        return results[0]

    def commit(self, writes: list[AtomicOperation], reads: tuple[AtomicOperation, ...] = ()) -> Any:
        return self.ask(commit_request([(TABLE, one) for one in reads], [(TABLE, one) for one in writes]))

    def begin(self) -> list[object]:
        """Begin to commit PUTS. The list gets the result."""
        results: list[object] = []
        self.writer.send_admin(commit_request((), [(TABLE, one) for one in PUTS]), 10_000, results.append)
        return results

    def tables(self) -> list[TransactionTable]:
        hosted = [one for node in self.cluster.alive() for one in node.node.host.hosted.values()]
        return [one.machine.transactions for one in hosted if one.machine is not None]

    def until_amid(self, phase: str) -> None:
        """Run until a shard has prepared some parts, or has applied some."""

        def is_amid(table: TransactionTable) -> bool:
            counts = [len(table.parts_of(one)) for one in table.prepared]
            return bool(table.decided) == (phase == "applying") and any(5 < count < 25 for count in counts)

        self.until(lambda: any(map(is_amid, self.tables())))

    def rows(self) -> dict[bytes, bytes]:
        """All rows, once no replica has anything left of a transaction."""
        self.until(lambda: all(table.is_empty and not table.size for table in self.tables()))
        scan, rows = Scan(TABLE), {}
        while (request := scan.next_request()) is not None:
            scan.add_page(page := self.ask(request))
            rows |= {key: value for key, _, value in page.rows}
        return rows
