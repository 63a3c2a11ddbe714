"""A million documents of 1 KB with three indexes: `python -m tools.growth.million_documents`. It needs mongod.

One of the indexes is unique.

It measures the CPU time of each step: that of a gateway and one node, or of mongod as a replica set of one. Small
operations also run on a server with 10,000 documents, where each query has as many matches. They and the other queries
have five rounds, and each further step has one. The criteria apply to the last source.
"""

from collections.abc import Callable, Sequence
from functools import partial
from itertools import batched, count
from random import Random
from typing import Annotated, Any

import bson
import pymongo

from tools.harness import Bench, Figures, Remote, Sources, benchmark
from tools.harness.loads import repeating
from tools.harness.stores import Store
from tools.harness.usage import descendants_cpu_s, wait_until_quiet

_SMALL_STEPS = ("page", "insert", "update", "count")
_QUERIES = ("skip", "either", "sample", "unindexed")
_LARGE_STEPS = ("upserts", "index", "update_many", "delete_many", "drop")
# Each step expects that the later ones have not run.
_STEPS = ("first_sample", *_QUERIES, "report", *_SMALL_STEPS, *_LARGE_STEPS)
_OVER_BASELINE_MAX = 1.5
_OVER_MONGOD_MAX = {"skip": 20, "either": 10, "sample": 10, "unindexed": 12, "upserts": 6, "index": 12}
_REPORT_ROWS_MAX = 1_000
_ROW_BYTES_MIN = 20  # no row of the collection is smaller in a reply
_MATCHES = 1_250  # the orders of each customer
_SIZES = range(_MATCHES, 10**10, _MATCHES)
_FIELDS_BYTES = 100  # of a document without its text
_PAGE = 20
_BATCH = 1_000
_ROUNDS = 5
_WRITER_PAUSE_S = 0.02
_SETTLE_S_MAX = 120


class Shop:
    """The process that has one server with the orders. Each step checks its answers, and returns its CPU time."""

    def __init__(self, bench: Bench, name: str, size: int, text_bytes: int) -> None:
        self._store, self._size, self._text_bytes = Store(bench, name, copies=1), size, text_bytes
        self._orders, self._figures = self._store.mongo.shop.orders, Figures()
        self._customers = size // _MATCHES
        self._bulk_size = size * 3 // 100
        self._bulk_filter = {"status": "paid", "at": {"$gte": size - 2 * self._bulk_size}}
        self._new_ids = count(size)
        self._random = Random(1)

    def load(self) -> None:
        """Create the indexes, and insert the orders."""
        self._orders.create_index("sku", unique=True)
        self._orders.create_index([("customer", 1), ("at", -1)])
        self._orders.create_index([("status", 1), ("at", -1)])
        for numbers in batched(range(self._size), _BATCH, strict=False):
            self._orders.insert_many(map(self._order, numbers))
        assert self._orders.count_documents({}) == self._size
        if not self._store.is_zkv:
            self._store.mongo.admin.command("fsync")  # so that the checkpoint of the load counts for no step

    def turn(self, step: str) -> Figures:
        """Run a step on a quiet server, and then delete the orders that it has added."""
        wait_until_quiet(_SETTLE_S_MAX)
        self._figures = {}
        cpu_ms = 1_000 * getattr(self, step)()
        self._orders.delete_many({"_id": {"$gte": self._size}})
        return {"cpu_ms": cpu_ms} | self._figures

    def insert(self) -> float:
        """Insert one order."""
        return _cost(lambda: self._orders.insert_one(self._order(next(self._new_ids))), 60)

    def update(self) -> float:
        """Update one random order by its `_id`."""
        return _cost(self._update_one, 60)

    def page(self) -> float:
        """Read the newest orders of a random customer."""

        def read() -> None:
            customer = self._random.randrange(self._customers)
            found = self._orders.find({"customer": customer}).sort("at", -1).limit(_PAGE)
            assert [order["_id"] for order in found] == [*self._newest(customer)[:_PAGE]]

        return _cost(read, 60)

    def count(self) -> float:
        """Count the orders of a customer beside a writer that adds some. The time includes that of the inserts."""
        added: list[object] = []

        def write() -> None:
            added.append(self._orders.insert_one(self._order(next(self._new_ids)) | {"customer": 0}))

        def read() -> None:
            before = len(added)
            assert before <= self._orders.count_documents({"customer": 0}) - _MATCHES <= len(added) + 1

        with repeating(lambda _: write(), _WRITER_PAUSE_S):
            return _cost(read, 20)

    def skip(self) -> float:
        """Read a page after a skip of 50,000, or of 40 % of a collection that is too small for that."""
        skip = min(50_000, self._size * 2 // 5)

        def read() -> None:
            found = self._orders.find({"status": "paid"}).sort("at", -1).skip(skip).limit(_PAGE)
            assert [order["_id"] for order in found] == [*range(self._size - 1, 0, -2)[skip : skip + _PAGE]]

        return _cost(read)

    def either(self) -> float:
        """Find orders by an `$or` whose branches have different indexes."""

        def read() -> None:
            one, other = map(self._order, self._random.sample(range(self._size), 2))
            found = self._orders.find({"$or": [{"sku": one["sku"]}, {"status": other["status"], "at": other["at"]}]})
            assert {order["_id"] for order in found} == {one["_id"], other["_id"]}

        return _cost(read, 100)

    def first_sample(self) -> float:
        """Draw ten orders. For its first `$sample`, a gateway reads the whole collection."""
        return _cost(self._draw_ten)

    def sample(self) -> float:
        """Draw ten orders again."""
        self._draw_ten()
        return _cost(self._draw_ten, 40)

    def unindexed(self) -> float:
        """Find an order by a field without an index."""
        order = self._order(self._random.randrange(self._size))

        def read() -> None:
            assert order in list(self._orders.find({"total": order["total"]}))

        return _cost(read)

    def report(self) -> float:
        """Read 100 orders in a snapshot session. The bytes of the node's replies give an upper bound of their rows."""
        found: list[dict[str, Any]] = []

        def read() -> None:
            with self._store.mongo.start_session(snapshot=True) as session:
                found.extend(self._orders.find({"customer": 0}, session=session).sort("at", -1).limit(100))
            assert [order["_id"] for order in found] == [*self._newest(0)[:100]]

        def sent_bytes() -> int:
            status: Any = self._store.client.status()
            return int(status["node1"]["answered_bytes"])

        if not self._store.is_zkv:
            return _cost(read)
        first, before, cost = sent_bytes(), sent_bytes(), _cost(read)  # they differ by the reply to a status request
        others = sent_bytes() - before - (before - first) - sum(len(bson.encode(order)) for order in found)
        self._figures["rows"] = len(found) + others // _ROW_BYTES_MIN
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

        return _cost(write)

    def index(self) -> float:
        """Build an index beside two writers that change its field. The time includes that of the writes."""
        with (
            repeating(lambda _: self._update_one(), _WRITER_PAUSE_S),
            repeating(lambda _: self._update_one(), _WRITER_PAUSE_S),
        ):
            cost = _cost(lambda: self._orders.create_index("total"))
        assert self._orders.count_documents({"total": {"$gte": 0}}, hint="total_1") == self._size
        return cost

    def update_many(self) -> float:
        """Update 3 % of the orders, found by an index."""

        def write() -> None:
            assert self._orders.update_many(self._bulk_filter, {"$inc": {"edits": 1}}).modified_count == self._bulk_size

        return _cost(write)

    def delete_many(self) -> float:
        """Delete 3 % of the orders, found by an index."""
        cost = _cost(lambda: self._orders.delete_many(self._bulk_filter))
        assert self._orders.count_documents({}) == self._size - self._bulk_size
        assert self._orders.find_one(self._bulk_filter) is None
        return cost

    def drop(self) -> float:
        """Drop the collection. The time includes background work that follows at once."""
        cost = _cost(self._orders.drop) + _cost(partial(wait_until_quiet, _SETTLE_S_MAX))
        assert self._orders.find_one() is None
        return cost

    def _draw_ten(self) -> None:
        assert len({order["_id"] for order in self._orders.aggregate([{"$sample": {"size": 10}}])}) == 10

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
            "text": random.randbytes(self._text_bytes // 2).hex(),
        }


def _cost(work: Callable[[], object], times: int = 1) -> float:
    """Return the mean CPU time of the servers for a call."""
    before_s = descendants_cpu_s()
    for _ in range(times):
        work()
    return (descendants_cpu_s() - before_s) / times


@benchmark
def measure(
    bench: Bench,
    documents: Annotated[int, _SIZES] = 1_000_000,
    baseline: Annotated[int, _SIZES] = 10_000,
    document_bytes: Annotated[int, range(_FIELDS_BYTES, 10**6)] = 1_000,
    steps: Annotated[Sequence[str], _STEPS] = _STEPS,
    source: Sources = (),
) -> None:
    """Load each server, and compare them on each step."""
    servers = {"mongod": ("mongodb", documents), "baseline": ("zkv", baseline), "zkv": ("zkv", documents)}
    shops: dict[str, Remote[Shop]] = {}
    for side, (store, size) in servers.items():
        for tree, shop in bench.sides(store, source, Shop, size, document_bytes - _FIELDS_BYTES).items():
            shop.call(Shop.load)
            bench.log(f"{side}{tree} has {size:,} documents")
            shops[side + tree] = shop
    for step in filter(steps.__contains__, _STEPS):
        is_small = step in _SMALL_STEPS
        turns = {
            side: partial(shops[side].call, Shop.turn, step) for side in shops if is_small or "baseline" not in side
        }
        found = bench.compare(step, turns, _ROUNDS if is_small or step in _QUERIES else 1)
        own = found["zkv" + tree]
        if is_small:
            bench.at_most(
                f"{step} over the baseline", own["cpu_ms"] / found["baseline" + tree]["cpu_ms"], _OVER_BASELINE_MAX
            )
        if step in _OVER_MONGOD_MAX:
            bench.at_most(f"{step} over mongod", own["cpu_ms"] / found["mongod"]["cpu_ms"], _OVER_MONGOD_MAX[step])
        if step == "report":
            bench.at_most("rows of the report, an upper bound", own["rows"], _REPORT_ROWS_MAX)
