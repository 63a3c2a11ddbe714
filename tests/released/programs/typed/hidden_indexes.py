"""Queries that can make zkv look for older forms of a field, beside transactions, cursors and administration."""

import asyncio
from datetime import date
from typing import Any

import pydantic
from pydantic import BaseModel

import zkv
from tests.released.programs.program import Site, attempt, program, program_on
from tests.released.programs.typed.results import ids


class Coupon(BaseModel):
    id: int
    code: str
    owner: str | None = None
    url: pydantic.HttpUrl | None = None
    n: int = 0
    due: date = date(2026, 1, 1)


INDEXES = ("owner", "url", zkv.Index([("n", 1), ("due", 1)]))
QUERIES = [{"owner": "a"}, {"owner": None}, {"url": "http://a.org/"}, {"n": {"$gt": 3}, "due": date(2026, 1, 1)}]


def open_coupons(site: Site, count: int = 250, indexes: Any = INDEXES) -> Any:
    coupons = site.app.collection("coupons", Coupon, indexes=list(indexes))
    if site.writing:
        coupons.insert_many(
            [Coupon(id=n, code=str(n), owner="a" if n % 2 else None, n=n, url="http://a.org/") for n in range(count)]
        )
    return coupons


def few_coupons(site: Site) -> Any:
    return open_coupons(site, 20)


def counts(coupons: Any) -> list[int]:
    return [coupons.count_documents(query) for query in QUERIES]


@program_on(open_coupons)
def read_beside_open_transaction(site: Site, coupons: Any) -> object:
    def commit(n: int, query: dict) -> str:
        with site.client.transaction() as txn:
            coupons.within(txn).insert_one(Coupon(id=1000 + n, code="x"))
            with zkv.outside_transaction():
                coupons.count_documents(query)
        return "committed"

    return [attempt(commit, n, query) for n, query in enumerate(QUERIES)]


@program_on(open_coupons)
def read_beside_driver_transaction(site: Site, coupons: Any) -> object:
    def commit(n: int, query: dict) -> str:
        with site.mongo.client.start_session() as session, session.start_transaction():
            site.mongo.coupons.insert_one({"_id": 1000 + n, "code": "x"}, session=session)
            coupons.count_documents(query)
        return "committed"

    return [attempt(commit, n, query) for n, query in enumerate(QUERIES)]


@program_on(few_coupons)
def first_write_in_plain_transaction(site: Site, coupons: Any) -> object:
    def commit(n: int, query: dict) -> int:
        with site.client.transaction() as txn:
            found = coupons.within(txn).count_documents(query)
            coupons.within(txn).insert_one(Coupon(id=1000 + n, code="x"))
            coupons.within(txn).update_one({"id": 1}, {"$inc": {"n": 1}})
        return found

    return [attempt(commit, n, query) for n, query in enumerate(QUERIES * 2)]


@program_on(few_coupons)
def outside_read_by_id_in_transaction(site: Site, coupons: Any) -> object:
    def commit(n: int) -> int:
        with site.client.transaction() as txn:
            coupons.within(txn).insert_one(Coupon(id=1000 + n, code="x"))
            with zkv.outside_transaction():
                return coupons.count_documents({})

    return [attempt(commit, n) for n in range(3)]


@program_on(lambda site: open_coupons(site, 1500))
def query_inside_cursor_loop(site: Site, coupons: Any) -> object:
    seen = 0
    for seen, _ in enumerate(coupons.find({"n": {"$gte": 0}}).sort("n"), 1):
        if seen <= len(QUERIES):
            coupons.count_documents(QUERIES[seen - 1])
    return seen


@program_on(open_coupons)
def hidden_index_events(site: Site, coupons: Any) -> object:
    """Does a change stream report anything for queries?"""
    with site.mongo.coupons.watch(show_expanded_events=True, max_await_time_ms=300) as stream:
        counts(coupons)
        coupons.insert_one(Coupon(id=999, code="e"))
        events = []
        while "insert" not in events:
            events.append(next(stream)["operationType"])
        return events


@program_on(open_coupons)
def hidden_then_admin(site: Site, coupons: Any) -> object:
    """After the queries, a driver drops the indexes, shards the collection and renames it."""
    counts(coupons)
    return (
        sorted(site.mongo.command("collStats", "coupons")["indexSizes"]),
        attempt(lambda: site.mongo.command("dropIndexes", "coupons", index="*")["nIndexesWas"]),
        counts(coupons),
        attempt(site.shard, "coupons", "code"),
        counts(coupons),
        attempt(lambda: site.mongo.coupons.rename("renamed")["ok"]),
        site.mongo.renamed.count_documents({}),
        site.mongo.validate_collection("renamed")["valid"],
    )


@program_on(lambda site: open_coupons(site, 10))
def sixty_four_indexes(site: Site, coupons: Any) -> object:
    """Can a collection still have the most indexes after the queries?"""
    counts(coupons)
    for n in range(60):
        coupons.raw.create_index(f"f{n}")
    return len(coupons.raw.index_information())


@program
def model_on_view(site: Site) -> object:
    if site.writing:
        few_coupons(site)
        return site.mongo.create_collection("view", viewOn="coupons", pipeline=[{"$match": {"n": {"$lt": 5}}}])
    view = site.app.collection("view", Coupon)
    return (
        [attempt(view.count_documents, query) for query in QUERIES],
        attempt(lambda: ids(view.find({"owner": "a"}).sort("n", -1))),
        attempt(lambda: view.find_one({"id": 2}).id),
        attempt(view.find_one, {"id": 77}),
        attempt(view.distinct, "owner"),
    )


@program
def model_on_capped(site: Site) -> object:
    if site.writing:
        site.mongo.create_collection("coupons", capped=True, size=100_000, max=10)
        return few_coupons(site)
    coupons = few_coupons(site)
    coupons.insert_one(Coupon(id=-1, code="q"))
    return counts(coupons), ids(coupons.find()), ids(coupons.find().sort("$natural", -1).limit(2))


@program
def model_on_sharded(site: Site) -> object:
    if site.writing:
        site.shard("coupons", "code")
        return open_coupons(site)
    coupons = open_coupons(site)
    coupons.update_one({"code": "7"}, {"$inc": {"n": 1}})
    coupons.insert_one(Coupon(id=-1, code="q"))
    return (
        counts(coupons),
        ids(coupons.find({"code": "7"})),
        coupons.find_one({"id": 7}).n,
        attempt(coupons.insert_one, Coupon(id=7, code="z")),
    )


@program
def created_sharded(site: Site) -> object:
    if site.writing:
        site.client.documents(site.name).create_collection("coupons", sharded=True)
        return open_coupons(site)
    coupons = open_coupons(site)
    with site.client.transaction() as txn:
        coupons.within(txn).insert_many([Coupon(id=n, code="q") for n in range(900, 920)])
    return (
        counts(coupons),
        ids(coupons.find().limit(5)),
        attempt(coupons.insert_many, [Coupon(id=n, code="z") for n in (800, 7, 801)]),
        coupons.count_documents({}),
    )


@program
def hint_sparse_and_min(site: Site) -> object:
    """Hints name indexes that lack some documents."""
    indexes = [
        zkv.Index("owner", sparse=True),
        zkv.Index("code", collation={"locale": "en", "strength": 2}),
        zkv.Index("n", partialFilterExpression={"n": {"$gt": 5}}),
    ]
    coupons = open_coupons(site, 10, indexes)
    if site.writing:
        return coupons.raw.insert_one({"_id": 50, "code": "X"})
    return (
        ids(coupons.find({}, hint="n_1")),
        ids(coupons.find({}, hint="owner_1")),
        ids(coupons.find({"n": {"$gt": 7}}, hint=[("n", 1)])),
    )


@program
def async_typed(site: Site) -> object:
    """The first queries of an app run at the same time."""

    async def run() -> object:
        app = zkv.AsyncApp(site.name, site.cluster.address, timeout_s=30)
        coupons = app.collection("coupons", Coupon, indexes=["owner", "url"])
        if site.writing:
            return await coupons.insert_many([Coupon(id=n, code="c", owner="a") for n in range(250)])
        counted = [coupons.count_documents(query) for query in QUERIES * 3]
        return await asyncio.gather(*counted, coupons.find_one({"id": 3}), coupons.find_one({"id": 999}))

    return asyncio.run(run())
