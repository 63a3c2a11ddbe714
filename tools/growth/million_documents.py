"""A million documents of 1 KB with three indexes: `python -m tools.growth.million_documents mongod . --data DIRECTORY`.

It prints the CPU time of each step: that of a gateway and one node, or of mongod as a replica set of one. The servers
run one after the other. Small operations also run on a server of their own with 10,000 documents, where each query has
as many matches. The targets apply to the first checkout that is named. Linux only.
"""

import argparse
import os
import signal
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from itertools import count
from math import inf
from pathlib import Path
from random import Random
from statistics import median
from tempfile import TemporaryDirectory
from typing import Any

import bson
import pymongo
from pymongo.errors import PyMongoError

from tests.differential import real_servers
from tools.criteria import Criteria
from tools.growth.driving import repeating
from zkv.lab.bench.resource_usage import cpu_s_of
from zkv.testing import Cluster
from zkv.testing.cluster import Place

_SMALL_STEPS = ("page", "insert", "update", "count")
_STEPS = ("skip", "report", *_SMALL_STEPS, "upserts", "index", "update_many", "delete_many", "drop")
_OVER_BASELINE_MAX = 1.5
_OVER_MONGOD_MAX = {"skip": 20, "upserts": 6, "index": 12}
_REPORT_ROWS = "rows of the report"
_REPORT_ROWS_MAX = 1_000
_ROW_BYTES_MIN = 20  # no row of the collection is smaller in a reply
_MATCHES = 1_250  # the orders of each customer
_PAGE = 20
_BATCH = 1_000
_TURNS = 5
_WRITER_PAUSE_S = 0.02
_QUIET_S, _QUIET_SHARE = 0.25, 0.1  # an idle server uses less than this share of a core for this time
_SETTLE_S_MAX = 120

Figures = dict[str, float]  # CPU seconds by step, and the rows of the report; `inf` for a step that did not end


class OutOfTimeError(Exception):
    """A step has used up its time."""


@contextmanager
def time_limit(seconds: int) -> Iterator[None]:
    """Raise OutOfTimeError in the block after this time."""

    def interrupt(*_: object) -> None:
        raise OutOfTimeError(f"not finished after {seconds} s")

    signal.signal(signal.SIGALRM, interrupt)
    signal.alarm(seconds)
    try:
        yield
    finally:
        signal.alarm(0)


class Server:
    """A running mongod, or the processes of a checkout. They end with `stack`."""

    def __init__(self, stack: ExitStack, name: str, data: Path) -> None:
        data.mkdir(parents=True, exist_ok=True)
        self.cluster: Cluster | None = None
        if is_mongod(name):
            os.environ[real_servers.VARIABLES["mongod"]] = name
            port = stack.enter_context(real_servers.mongod(data, cache_gb=2))
            uri = f"mongodb://127.0.0.1:{port}/?directConnection=true"
        else:
            place = Place(within=("env", "-C", name, f"PYTHONPATH={Path(name).resolve()}"))
            places = dict.fromkeys(("coordinator", "node1", "gateway1"), place)
            self.cluster = stack.enter_context(Cluster(nodes=1, data=data, places=places))
            uri = self.cluster.gateway().mongo_uri
        self.client: pymongo.MongoClient[dict[str, Any]] = stack.enter_context(pymongo.MongoClient(uri))
        if self.cluster is None:
            self._pids = [self.client.admin.command("serverStatus")["pid"]]
        else:
            self._pids = [self.cluster.pid("gateway1"), self.cluster.pid("node1")]

    def cpu_s(self) -> float:
        """Return the CPU time so far."""
        return cpu_s_of(*self._pids)

    def settle(self) -> None:
        """Wait until background work has ended, for a limited time."""
        for _ in range(int(_SETTLE_S_MAX / _QUIET_S)):
            if self.cost(lambda: time.sleep(_QUIET_S)) < _QUIET_S * _QUIET_SHARE:
                return

    def cost(self, work: Callable[[], object], times: int = 1) -> float:
        """Return the mean CPU time of a call."""
        before = self.cpu_s()
        for _ in range(times):
            work()
        return (self.cpu_s() - before) / times

    def median_cost(self, work: Callable[[], object], times: int) -> float:
        """Return the median of several turns of `cost`."""
        return median(self.cost(work, times) for _ in range(_TURNS))


class Shop:
    """The collection of orders. Each step is a method that checks its answers and returns its CPU time."""

    def __init__(self, server: Server, size: int, figures: Figures) -> None:
        self._server, self._size, self._figures = server, size, figures
        self._orders = server.client.shop.orders
        self._customers = size // _MATCHES
        self._bulk_size = size * 3 // 100
        self._bulk_start = size - 2 * self._bulk_size
        self._bulk_filter = {"status": "paid", "at": {"$gte": self._bulk_start}}
        self._new_ids = count(size)
        self._random = Random(1)

    def prepare(self, log: Callable[[str], None]) -> None:
        """Undo the inserts, deletions and indexes of earlier steps, and load the documents that are missing."""
        orders = self._orders
        orders.create_index("sku", unique=True)
        orders.create_index([("customer", 1), ("at", -1)])
        orders.create_index([("status", 1), ("at", -1)])
        if "total_1" in orders.index_information():
            orders.drop_index("total_1")
        orders.delete_many({"_id": {"$gte": self._size}})
        if (present := orders.estimated_document_count()) == self._size:
            return
        first = max(0, min(present - _BATCH, self._bulk_start))
        kept = {order["_id"] for order in orders.find({"_id": {"$gte": first}}, {"_id": 1})}
        missing = [number for number in range(first, self._size) if number not in kept]
        before = self._server.cpu_s()
        for start in range(0, len(missing), _BATCH):
            orders.insert_many(map(self._order, missing[start : start + _BATCH]))
            if (done := min(start + _BATCH, len(missing))) % (50 * _BATCH) == 0 or done == len(missing):
                log(f"load of {done:,}: {self._server.cpu_s() - before:,.1f} s of CPU")
        assert orders.count_documents({}) == self._size

    def insert(self) -> float:
        """Insert one order."""
        return self._server.median_cost(lambda: self._orders.insert_one(self._order(next(self._new_ids))), 60)

    def update(self) -> float:
        """Update one random order by its `_id`."""
        return self._server.median_cost(self._update_one, 60)

    def page(self) -> float:
        """Read the newest orders of a random customer."""

        def read() -> None:
            customer = self._random.randrange(self._customers)
            found = self._orders.find({"customer": customer}).sort("at", -1).limit(_PAGE)
            assert [order["_id"] for order in found] == [*self._newest(customer)[:_PAGE]]

        return self._server.median_cost(read, 60)

    def count(self) -> float:
        """Count the orders of a customer beside a writer that adds some. The time includes that of the inserts."""
        added: list[object] = []

        def write() -> None:
            added.append(self._orders.insert_one(self._order(next(self._new_ids)) | {"customer": 0}))

        def read() -> None:
            before = len(added)
            assert before <= self._orders.count_documents({"customer": 0}) - _MATCHES <= len(added) + 1

        with repeating(lambda _: write(), _WRITER_PAUSE_S):
            return self._server.median_cost(read, 20)

    def skip(self) -> float:
        """Read a page after a skip of 50,000, or of 40 % of a collection that is too small for that."""
        skip = min(50_000, self._size * 2 // 5)

        def read() -> None:
            found = self._orders.find({"status": "paid"}).sort("at", -1).skip(skip).limit(_PAGE)
            assert [order["_id"] for order in found] == [*range(self._size - 1, 0, -2)[skip : skip + _PAGE]]

        return self._server.median_cost(read, 1)

    def report(self) -> float:
        """Read 100 orders in a snapshot session. The bytes of the node's replies give an upper bound of their rows."""
        found: list[dict[str, Any]] = []

        def read() -> None:
            with self._server.client.start_session(snapshot=True) as session:
                found.extend(self._orders.find({"customer": 0}, session=session).sort("at", -1).limit(100))
            assert [order["_id"] for order in found] == [*self._newest(0)[:100]]

        if self._server.cluster is None:
            return self._server.cost(read)
        with self._server.cluster.client() as client:

            def sent_bytes() -> int:
                status: Any = client.status()
                return int(status["node1"]["answered_bytes"])

            first, before = sent_bytes(), sent_bytes()  # they differ by the reply to one status request
            cost = self._server.cost(read)
            others = sent_bytes() - before - (before - first) - sum(len(bson.encode(order)) for order in found)
        self._figures[_REPORT_ROWS] = len(found) + others // _ROW_BYTES_MIN
        return cost

    def upserts(self) -> float:
        """Upsert 1,000 orders by the unique field in one `bulk_write`. Half of them exist."""
        numbers = [*self._random.sample(range(self._size), 500), *(next(self._new_ids) for _ in range(500))]
        self._random.shuffle(numbers)
        writes = [
            pymongo.UpdateOne({"sku": order.pop("sku")}, {"$inc": {"edits": 1}, "$setOnInsert": order}, upsert=True)
            for order in map(self._order, numbers)
        ]

        def write() -> None:
            result = self._orders.bulk_write(writes)
            assert (result.modified_count, result.upserted_count) == (500, 500)

        return self._server.cost(write)

    def index(self) -> float:
        """Build an index beside two writers that change its field. The time includes that of the writes."""
        with (
            repeating(lambda _: self._update_one(), _WRITER_PAUSE_S),
            repeating(lambda _: self._update_one(), _WRITER_PAUSE_S),
        ):
            cost = self._server.cost(lambda: self._orders.create_index("total"))
        assert self._orders.count_documents({"total": {"$gte": 0}}, hint="total_1") == self._size
        return cost

    def update_many(self) -> float:
        """Update 3 % of the orders, found by an index."""

        def write() -> None:
            assert self._orders.update_many(self._bulk_filter, {"$inc": {"edits": 1}}).modified_count == self._bulk_size

        return self._server.cost(write)

    def delete_many(self) -> float:
        """Delete 3 % of the orders, found by an index."""
        cost = self._server.cost(lambda: self._orders.delete_many(self._bulk_filter))
        assert self._orders.count_documents({}) == self._size - self._bulk_size
        assert self._orders.find_one(self._bulk_filter) is None
        return cost

    def drop(self) -> float:
        """Drop the collection. The time includes background work that follows at once."""
        cost = self._server.cost(self._orders.drop) + self._server.cost(self._server.settle)
        assert self._orders.find_one() is None
        return cost

    def _update_one(self) -> None:
        result = self._orders.update_one({"_id": self._random.randrange(self._size)}, {"$inc": {"total": 1}})
        assert result.modified_count == 1

    def _newest(self, customer: int) -> range:
        return range(customer, self._size, self._customers)[::-1]

    def _order(self, number: int) -> dict[str, Any]:
        random = Random(number)
        return {
            "_id": number,
            "sku": f"{random.getrandbits(32):08x}-{number}",
            "customer": number % self._customers,
            "status": "paid" if number % 2 else "new",
            "at": number,
            "total": random.randrange(100_000),
            "text": random.randbytes(450).hex(),
        }


def is_mongod(name: str) -> bool:
    """Whether a server of the command line is mongod, and not a checkout."""
    return not Path(name, "zkv").is_dir()


def measure(name: str, size: int, steps: list[str], options: argparse.Namespace, criteria: Criteria) -> Figures:
    """Run steps on one server. It is restarted after a step that did not end, which it may still work on."""
    label, figures = f"{Path(name).resolve().name}-{size}", dict.fromkeys(steps, inf)

    def log(text: str) -> None:
        criteria.log(f"{label}  {text}")

    shop: Shop | None = None
    with ExitStack() as stack:
        for step in steps:
            if shop is None:
                server = Server(stack, name, options.data / label)
                shop = Shop(server, size, figures)
            try:
                with time_limit(options.load_s):
                    shop.prepare(log)
            except OutOfTimeError as error:
                log(f"load: {error}; the next run with this --data continues it")
                break
            server.settle()
            began, before = time.monotonic(), server.cpu_s()
            try:
                with time_limit(options.step_s):
                    figures[step] = getattr(shop, step)()
                log(f"{step}: {figures[step] * 1000:,.2f} ms of CPU; the step took {time.monotonic() - began:.1f} s")
            except (OutOfTimeError, PyMongoError) as error:
                log(f"{step}: failed after {server.cpu_s() - before:,.1f} s of CPU: {error}")
                stack.close()
                shop = None
    return figures


def compared(figures: Figures, baseline: Figures, mongod: Figures) -> Iterator[tuple[str, float, float]]:
    """Yield the name, the value and the bound of each result of a checkout. `inf` is no bound."""
    for step, found in figures.items():
        if step == _REPORT_ROWS:
            yield f"{step}, an upper bound", found, _REPORT_ROWS_MAX
        if baseline.get(step, inf) < inf:
            yield f"{step} over the baseline", found / baseline[step], _OVER_BASELINE_MAX
        if mongod.get(step, inf) < inf:
            yield f"{step} over mongod", found / mongod[step], _OVER_MONGOD_MAX.get(step, inf)


def run(options: argparse.Namespace, steps: list[str]) -> int:
    """Measure mongod and then each checkout. Returns the exit code."""
    criteria, mongod = Criteria(), Figures()
    for name in filter(is_mongod, options.servers):
        mongod = measure(name, options.documents, steps, options, criteria)
    small_steps = [step for step in steps if step in _SMALL_STEPS and options.baseline]
    checkouts = [name for name in options.servers if not is_mongod(name)]
    for name in checkouts:
        baseline = measure(name, options.baseline, small_steps, options, criteria)
        figures = measure(name, options.documents, steps, options, criteria)
        for what, found, bound in compared(figures, baseline, mongod):
            if name == checkouts[0] and bound < inf:
                criteria.at_most(what, found, bound)
            else:
                criteria.log(f"{Path(name).resolve().name}  {what}: {found:,.2f}")
        if name == checkouts[0]:
            failed = [step for some in (mongod, baseline, figures) for step in some if some[step] == inf]
            criteria.none("steps that did not end", failed)
    return criteria.status()


def main() -> int:
    """Run the benchmark. The exit code is 1 if a target is missed."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("servers", nargs="+", help="the program mongod, or the directory of a checkout")
    parser.add_argument("--documents", type=int, default=1_000_000, help=f"a multiple of {_MATCHES}")
    parser.add_argument("--baseline", type=int, default=10_000, help=f"a multiple of {_MATCHES}; 0 for none")
    parser.add_argument("--steps", help=f"some of {','.join(_STEPS)}; by default all, but no drop with --data")
    parser.add_argument("--data", type=Path, help="a directory that keeps the loaded documents for the next run")
    parser.add_argument("--step-s", type=int, default=300, help="the time limit of a step")
    parser.add_argument("--load-s", type=int, default=1_800, help="the time limit of a load")
    options = parser.parse_args()
    steps = [step for step in _STEPS if step != "drop" or not options.data]
    steps = options.steps.split(",") if options.steps else steps
    if not set(steps) <= set(_STEPS):
        parser.error(f"the steps are {','.join(_STEPS)}")
    if options.documents <= 0 or options.documents % _MATCHES or options.baseline % _MATCHES:
        parser.error(f"--documents and --baseline must be multiples of {_MATCHES}")
    with TemporaryDirectory(prefix="zkv-documents-") as temporary:
        options.data = options.data or Path(temporary)
        return run(options, steps)


if __name__ == "__main__":
    sys.exit(main())
