"""A stream that reads several shards, late and with interruptions, has each event once and in an order that fits."""

import random
from typing import Any

import pytest

from tests.documents.store.change_streams import all_events, events, kinds, watch
from tests.documents.store.cut_memory import CutMemory
from tests.documents.store.shop import USERS, Shop
from tests.documents.store.stepping import all_of
from zkv.documents.store.changes.cluster_time import Clock, timestamp_of
from zkv.documents.store.layout.buckets import bucket_prefixes
from zkv.documents.store.layout.collection import Namespace
from zkv.documents.store.layout.keys import name_key
from zkv.lab.loads.mongo_mirror import apply_event

ORDERS = Namespace("shop", "orders")
NAMES = [Namespace("shop", name) for name in "abc"]
CLOCKS = [("times", "one clock"), ("no times", "different clocks")]
Database = dict[str, dict[Any, Any]]


@pytest.fixture(params=["times", pytest.param("no times", marks=pytest.mark.slow)])
def shop(request) -> Shop:
    shop = Shop()
    shop.memory = CutMemory()
    shop.memory.is_timed = request.param == "times"
    shop.memory.wait = shop.wait
    shop.memory.cuts = [b"%x" % digit for digit in range(1, 16)]
    return shop


@pytest.fixture
def clocks(request, monkeypatch):
    """With different clocks, each note gets an earlier stamp than the note before it."""
    if request.param == "different clocks":
        stamp = Clock.stamp
        monkeypatch.setattr(Clock, "stamp", lambda clock, now_ms: 2**63 - stamp(clock, now_ms))


def spread(shop: Shop, namespace: Namespace) -> None:
    """Put the buckets of a sharded collection into four shards."""
    collection = shop.run(shop.client._state.catalogue.current(namespace))
    shop.memory.cuts = sorted({*shop.memory.cuts, *bucket_prefixes(collection.id, is_sharded=True)[4::4]})


def interrupted(shop: Shop, token: Any, collection: str, **options: Any) -> list[dict[str, Any]]:
    """The events after the token, from streams that each end after a few."""
    found: list[dict[str, Any]] = []
    while not found or found[-1]["operationType"] != "invalidate":
        stream = watch(shop, collection=collection, resumeAfter=token, **options)
        some = events(shop, stream, shop.random.randint(1, 4))
        if not some:
            break
        found += some
        token = shop.random.choice([some[-1]["_id"], stream.resume_token.encode()])
    return found


def insert(shop: Shop, namespace: Namespace, *numbers: int) -> None:
    shop.run(shop.client.insert(namespace, [{"_id": number} for number in numbers]))


def change_at_random(shop: Shop, rng: random.Random) -> None:
    """Write, or give a name to another collection."""
    client, (name, other), kind = shop.client, rng.sample(NAMES, 2), rng.randrange(10)
    exists = name_key(*name) in shop.memory.rows
    raises = [{"q": {"_id": rng.randrange(6)}, "u": {"$inc": {"n": 1}}, "upsert": True} for _ in range(5)]
    if kind < 3 and not exists:
        shop.run(client.create_collection(name, is_sharded=True))
        spread(shop, name)
    elif kind == 0:
        shop.run(client.drop_collection(name))
    elif kind < 3:
        shop.run(client.rename_collection(name, other, drop_target=True))
    elif kind == 3:
        shop.run(client.aggregate(name, [{"$out": other.collection}]))
    elif kind == 4 and exists:
        shop.run(client.shard_collection(name, shop.run(client._state.catalogue.current(name)).shard_key or {"_id": 1}))
    elif kind < 7:
        transaction = client.begin_transaction()
        for namespace in (name, other, name):
            shop.run(transaction.within(transaction.store.update(namespace, raises)))
        shop.run(transaction.commit())
    else:
        shop.run(client.update(name, raises))


def transact_at_random(shop: Shop, rng: random.Random, number: int) -> int:
    """Commit writes that each store the number of the transaction and their own place. Returns how many."""
    transaction, count = shop.client.begin_transaction(), rng.randint(1, 7)
    for place in range(count):
        fields, name = {"t": number, "place": place}, rng.choice(NAMES)
        if rng.random() < 0.4:
            steps = transaction.store.insert(name, [{"_id": f"{number} {place}", **fields}])
        else:
            steps = transaction.store.update(name, [{"q": {"_id": rng.randrange(2)}, "u": fields, "upsert": True}])
        shop.run(transaction.within(steps))
    shop.run(transaction.commit())
    return count


def places_of(found: list[dict[str, Any]]) -> dict[int, list[int]]:
    places: dict[int, list[int]] = {}
    for document in [one["fullDocument"] for one in found if "t" in one.get("fullDocument", ())]:
        places.setdefault(document["t"], []).append(document["place"])
    return places


def mirror_of(found: list[dict[str, Any]]) -> Database:
    mirror: Database = {}
    for event in found:
        name = event["ns"]["coll"]
        if event["operationType"] == "drop":
            mirror.pop(name, None)
        elif event["operationType"] == "rename":
            mirror[event["to"]["coll"]] = mirror.pop(name, {})
        else:
            apply_event(mirror.setdefault(name, {}), event)
    return {name: documents for name, documents in mirror.items() if documents}


@pytest.mark.rule(65, cases=["no times-different clocks-3"])
@pytest.mark.parametrize("seed", [*range(2), *[pytest.param(seed, marks=pytest.mark.slow) for seed in range(2, 12)]])
@pytest.mark.parametrize(("shop", "clocks"), CLOCKS, indirect=True)
@pytest.mark.usefixtures("clocks")
def test_the_events_of_a_database_build_its_mirror(shop: Shop, seed: int) -> None:
    shop.random.seed(seed)
    stream, rng = watch(shop, collection=""), random.Random(seed)
    token = stream.resume_token.encode()
    for _ in range(16):
        change_at_random(shop, rng)
    expected: Database = {}
    for namespace in NAMES:
        if documents := shop.run(all_of(shop.client.find(namespace))):
            expected[namespace.collection] = {one["_id"]: one for one in documents}
    assert mirror_of(all_events(shop, stream)) == expected
    assert mirror_of(interrupted(shop, token, "")) == expected


@pytest.mark.rule(65, cases=["no times-different clocks-0"])
@pytest.mark.parametrize("seed", [*range(2), *[pytest.param(seed, marks=pytest.mark.slow) for seed in range(2, 12)]])
@pytest.mark.parametrize(("shop", "clocks"), CLOCKS, indirect=True)
@pytest.mark.usefixtures("clocks")
def test_the_events_of_a_transaction_are_in_order_across_buckets(shop: Shop, seed: int) -> None:
    shop.random.seed(seed)
    shop.memory.random.seed(seed)
    rng, counts = random.Random(seed), []
    shop.run(shop.client.create_collection(NAMES[0], is_sharded=True))
    spread(shop, NAMES[0])
    stream, own = watch(shop, collection=""), watch(shop, collection="a").resume_token.encode()
    token = stream.resume_token.encode()
    for number in range(12):
        counts.append(transact_at_random(shop, rng, number))
        if seed % 2 and rng.random() < 0.5:
            change_at_random(shop, rng)
    for found in (all_events(shop, stream), interrupted(shop, token, "")):
        written = [one for one in found if one["ns"]["coll"] in "abc"]  # `$out` has copies
        assert places_of(written) == {number: list(range(count)) for number, count in enumerate(counts)}
        mirror_of(found)
    of_one = places_of(interrupted(shop, own, "a"))
    assert of_one == {number: sorted(set(places)) for number, places in of_one.items()}
    assert seed % 2 or of_one == places_of([one for one in found if one["ns"]["coll"] == "a"])


def test_a_stream_continues_within_a_row_while_other_shards_have_events(shop: Shop) -> None:
    insert(shop, USERS, 0)
    insert(shop, ORDERS, 0)
    token = watch(shop, collection="").resume_token.encode()
    for namespace in (USERS, ORDERS) * 4:
        shop.run(shop.client.update(namespace, [{"q": {"_id": 0}, "u": {"$inc": {"n": 1}}}] * 5))
    found = interrupted(shop, token, "")
    for name in ("users", "orders"):
        counts = [one["updateDescription"]["updatedFields"]["n"] for one in found if one["ns"]["coll"] == name]
        assert counts == list(range(1, 21))


@pytest.mark.parametrize("end", ["drop", "rename"])
@pytest.mark.parametrize("seed", range(3))
def test_the_end_of_a_sharded_collection_follows_all_its_events(shop: Shop, end: str, seed: int) -> None:
    shop.memory.random.seed(seed)
    shop.run(shop.client.create_collection(USERS, is_sharded=True))
    spread(shop, USERS)
    token = watch(shop).resume_token.encode()
    insert(shop, USERS, *range(12))
    shop.run(shop.client.drop_collection(USERS) if end == "drop" else shop.client.rename_collection(USERS, ORDERS))
    insert(shop, ORDERS, *range(12, 24))
    *inserts, last, invalidation = kinds(interrupted(shop, token, "users"))
    assert (sorted(inserts), last[0], invalidation[0]) == ([("insert", n) for n in range(12)], end, "invalidate")


def test_a_drop_arrives_if_each_resumed_stream_has_read_a_part_of_it(shop: Shop) -> None:
    shop.run(shop.client.create_collection(USERS, is_sharded=True))
    spread(shop, USERS)
    insert(shop, ORDERS, -1)
    token = watch(shop, collection="").resume_token.encode()
    shop.run(shop.client.drop_collection(USERS))
    for number in range(8):
        insert(shop, NAMES[number % 3], number)
    for seed in range(12):
        shop.memory.random.seed(seed)
        assert kinds(interrupted(shop, token, "")).count(("drop", None)) == 1


@pytest.mark.parametrize("is_early", [False, True])
@pytest.mark.parametrize("end", ["drop", "rename", "replacement"])
def test_a_stream_starts_after_its_end_without_a_gap(shop: Shop, end: str, is_early: bool) -> None:
    early = watch(shop)
    insert(shop, USERS, 0)
    stream = early if is_early else watch(shop)
    for number in (1, 2):
        if end == "replacement":
            insert(shop, ORDERS, -1)
            shop.run(shop.client.rename_collection(ORDERS, USERS, drop_target=True))
        elif end == "rename":
            shop.run(shop.client.rename_collection(USERS, ORDERS, drop_target=True))
        else:
            shop.run(shop.client.drop_collection(USERS))
        insert(shop, USERS, number)
    ending = [("drop" if end == "drop" else "rename", None), ("invalidate", None)]
    for expected in ([("insert", 0)] * is_early + ending, [("insert", 1), *ending]):
        found = all_events(shop, stream)
        assert kinds(found) == expected
        stream = watch(shop, startAfter=found[-1]["_id"])
    assert kinds(all_events(shop, stream)) == [("insert", 2)]


@pytest.mark.parametrize("seed", range(3))
@pytest.mark.parametrize("shop", ["times"], indirect=True)
def test_each_drop_of_a_database_is_one_event_with_its_own_time(shop: Shop, seed: int) -> None:
    shop.memory.random.seed(seed)
    everything: dict[str, Any] = {"collection": "", "database": "admin", "allChangesForCluster": True}
    stream = watch(shop, **everything)
    shop.wait(1)
    for count in (1, 3, 2, 3):
        for name in NAMES[:count]:
            insert(shop, name, 0)
        shop.run(shop.client.drop_database("shop"))
    assert kinds(all_events(shop, stream)).count(("dropDatabase", None)) == 4
    later = watch(shop, startAtOperationTime=timestamp_of(shop.memory.times.last + 1), **everything)
    assert all_events(shop, later) == []


def test_a_stream_starts_after_the_drop_of_its_database_without_a_gap(shop: Shop) -> None:
    shop.memory.cuts = []
    stream = watch(shop, collection="")
    insert(shop, USERS, 0)
    shop.run(shop.client.drop_database("shop"))
    insert(shop, USERS, 1)
    end = all_events(shop, stream)[-1]["_id"]
    assert kinds(all_events(shop, watch(shop, collection="", startAfter=end))) == [("insert", 1)]


@pytest.mark.parametrize(
    ("when_matched", "updated"),
    [("merge", {"o": {"a": 2}}), ([{"$set": {"o": "$$new.o"}}], {"o": {"a": 2}}), ("replace", None)],
)
def test_merge_is_an_update_unless_it_replaces(shop: Shop, when_matched: Any, updated: Any) -> None:
    shop.insert({"_id": 1, "o": {"a": 1}, "text": "x" * 50})
    stream = watch(shop)
    merge = {"$merge": {"into": "users", "whenMatched": when_matched}}
    shop.run(shop.client.aggregate(USERS, [{"$project": {"o": {"$literal": {"a": 2}}}}, merge]))
    (event,) = all_events(shop, stream)
    assert event.get("updateDescription", {}).get("updatedFields") == updated
