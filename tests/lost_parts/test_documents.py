"""After the loss of any range of rows, each readable document is in a collection that passes `validate`."""

import os
from copy import deepcopy
from functools import cache
from itertools import count
from random import Random

import bson
import pytest

from tests.documents.store.older_pieces import write_older_pieces
from tests.documents.store.shop import USERS, Shop
from tests.documents.store.stepping import Running, all_of, expire_leases, keep_house
from tests.lost_parts.ranges import some_range, table_named, with_clients
from zkv.documents.errors import DocumentError
from zkv.documents.store.capped.rows import read_totals
from zkv.documents.store.layout import keys as k
from zkv.documents.store.layout import limits
from zkv.documents.store.layout.collection import Namespace
from zkv.lost_parts.definitions import LOST_AND_FOUND
from zkv.lost_parts.losses import Loss, has_key
from zkv.lost_parts.tables import repair_table

SEEDS = int(os.environ.get("ZKV_LOSS_SEEDS", "12"))
UNIQUE = {"key": {"mail": 1}, "name": "mail", "unique": True}
TAGS = {"key": {"tags": 1}, "name": "tags"}
KINDS = {
    "users": {"validator": {"mail": {"$type": "string"}}},
    "sharded": {},
    "placed": {},
    "cut": {},
    "capped": {"capped": True, "size": 100_000},
    "collated": {"collation": {"locale": "en", "strength": 2}},
    "building": {},
}


def document(name):
    return {"_id": name, "mail": f"{name}@example.com", "tags": [name[-1], "all"], "tenant": name[-1]}


@cache
def filled_rows():
    shop = Shop()
    client, catalogue = shop.client, shop.client._state.catalogue
    for kind, options in KINDS.items():
        name = Namespace("shop", kind)
        shop.run(client.create_collection(name, options, is_sharded=kind == "sharded"))
        if kind == "placed":
            shop.run(client.shard_collection(name, {"tenant": 1}))
        shop.run(client.create_indexes(name, [UNIQUE, TAGS]))
        shop.run(client.insert(name, [document(f"{kind}{number}") for number in range(6)]))
        if kind == "cut":
            shop.run(catalogue.add_roots(shop.run(catalogue.current(name))))
        shop.run(client.insert(name, [document(f"{kind}{number}") for number in range(6, 9)]))
    build = Running(shop, client.create_indexes(name, [{"key": {"mail": -1}, "name": "late"}]))
    while not any(k.kind_of(key) == k.BUILD and value for key, (_, value) in shop.memory.rows.items()):
        assert not build.advance(1).is_done
    expire_leases(shop)
    return {field: getattr(shop.memory, field) for field in ("rows", "keys", "ttls", "version", "has_table")}


def filled_shop():
    shop = Shop()
    shop.random.seed(2)
    vars(shop.memory).update(deepcopy(filled_rows()))
    return shop


def lose(shop, start, end):
    loss = Loss(1, start, end)
    for key in [key for key in shop.memory.keys if has_key([loss], key)]:
        shop.memory.store(key, None)
    return loss


def repair(shop, *losses):
    said = []
    shop.run(repair_table(table_named(k.TABLE), losses, shop.environment, said.append))
    return said


def stored_ids(shop):
    rows = shop.memory.rows.items()
    return {bson.decode(row[1])["_id"] for key, row in rows if k.is_in_bucket(key) and k.kind_of(key) == k.DOCUMENT}


def valid_ids(shop):
    """The `_id` of each document that a new client finds. All collections must be valid."""
    keep_house(shop)
    client, ids = shop.new_client(), []
    for collection in shop.run(client.collections()):
        assert shop.run(client.validate(collection.namespace))["errors"] == []
        found = shop.run(all_of(client.find(collection.namespace)))
        ids += [one["_id"] for one in found]
        if collection.options.get("capped"):
            totals = shop.run(read_totals(collection))
            assert (totals.documents, totals.size) == (len(found), sum(len(bson.encode(one)) for one in found))
    return sorted(ids)


def prefix_of(shop, name=USERS):
    return shop.run(shop.client._state.catalogue.current(name)).prefixes[0]


def test_stamp_is_no_lost_document():
    said = []
    for stamps in ([], [k.STAMP + b"ab"]):
        shop = filled_shop()
        prefix = prefix_of(shop)
        for stamp in stamps:
            shop.memory.store(prefix + stamp, (1, b""))
        said.append(repair(shop, lose(shop, prefix + k.UNIQUE_ENTRY, prefix + k.MOVES)))
    assert said[0] == said[1]


def writer(shop, rng, ids):
    """Returns steps that sometimes change a document, and keep `ids` up to date."""
    numbers = count()

    def write():
        kind, chance = rng.choice([*KINDS]), rng.random()
        name, old, new = Namespace("shop", kind), f"{kind}{rng.randrange(9)}", f"new{next(numbers)}"
        try:
            if chance < 0.03:
                ids.update([new] * (yield from shop.client.insert(name, [document(new)]))["n"])
            elif chance < 0.1:
                change = {"$set": {rng.choice(("mail", "tags", "other")): new}}
                yield from shop.client.update(name, [{"q": {"_id": old}, "u": change}])
            elif chance < 0.12 and (yield from shop.client.delete(name, [{"q": {"_id": old}, "limit": 1}]))["n"]:
                ids.remove(old)
        except DocumentError as error:
            if "are missing" not in error.what and "too often" not in error.what:
                raise

    return write


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(SEEDS))
def test_no_readable_document_is_given_up(seed, monkeypatch):
    rng, shop = Random(seed), filled_shop()
    monkeypatch.setattr("zkv.core.client.read_views.ranges.PAGE_ROWS", 7)
    monkeypatch.setattr(limits, "ATTEMPTS_MAX", 5)
    ranges = [some_range(rng, shop.memory.keys, lambda key: (k.is_in_bucket(key), k.kind_of(key))) for _ in range(3)]
    losses = [lose(shop, one.start, one.end) for one in ranges]
    ids = stored_ids(shop)
    shop.run(shop.client.collect_garbage())
    write = writer(shop, rng, ids)
    for requests in (rng.randrange(150), 10**6):
        shop.run(with_clients(repair_table(table_named(k.TABLE), losses, shop.environment, print), write, requests))
    assert valid_ids(shop) == sorted(ids)
    assert repair(shop, *losses) == []


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(SEEDS // 2))
def test_a_range_can_be_older_than_the_others(seed):
    rng, shop = Random(seed), filled_shop()
    write, before = writer(shop, rng, stored_ids(shop)), dict(shop.memory.rows)
    for _ in range(300):
        shop.run(write())
    shop.run(shop.client.insert(Namespace("shop", "later"), [document("later")]))
    shop.run(shop.client.create_indexes(Namespace("shop", "sharded"), [{"key": {"other": 1}, "name": "other"}]))
    shop.run(shop.client.drop_indexes(Namespace("shop", "cut"), "tags"))
    shop.run(shop.client._state.catalogue.add_roots(shop.run(shop.client._state.catalogue.current(USERS))))
    start, end = sorted(rng.sample(shop.memory.keys, 2))
    loss = lose(shop, start, end)._replace(is_outdated=True)
    for key in [key for key in before if start <= key < end]:
        shop.memory.version += 1
        shop.memory.store(key, (shop.memory.version, before[key][1]))
    ids = stored_ids(shop)
    repair(shop, loss)
    assert valid_ids(shop) == sorted(ids)


def test_a_collection_without_a_name_keeps_its_indexes_and_its_validator():
    shop = filled_shop()
    found = Namespace(LOST_AND_FOUND, prefix_of(shop)[:-1].decode())
    loss = lose(shop, k.name_key(*USERS), k.name_key(*USERS) + b"\0")
    assert repair(shop, loss) == [f"A collection has lost its name. It is now {found}; rename it."]
    shop.run(shop.client.rename_collection(found, USERS))
    assert len(shop.find()) == 9
    refused = shop.insert({"mail": 1}, {"mail": "users1@example.com"}, ordered=False)["writeErrors"]
    assert [error["code"] for error in refused] == [121, 11000]


def test_a_dropped_collection_stays_dropped():
    shop = filled_shop()
    shop.run(shop.client._state.catalogue.drop(USERS))
    assert repair(shop, lose(shop, k.CATALOGUE_GARBAGE, k.CATALOGUE_SUCCESSION)) == []
    keep_house(shop)
    assert "users1" not in stored_ids(shop)


def test_a_duplicate_that_a_lost_entry_has_allowed_is_moved():
    shop = filled_shop()
    loss = lose(shop, prefix_of(shop) + b"u", prefix_of(shop) + b"v")
    assert shop.insert({"_id": "second", "mail": "users1@example.com"})["n"] == 1
    ids = stored_ids(shop)
    assert repair(shop, loss)[0].startswith("Moved the document { _id: 'users1' } of shop.users to lost+found.")
    assert valid_ids(shop) == sorted(ids)


@pytest.mark.rule(85)
def test_a_document_can_change_before_each_request_of_the_repair():
    for moment in count():
        shop = Shop()
        shop.run(shop.client.create_indexes(USERS, [UNIQUE, TAGS]))
        shop.insert(document("a"), document("b"))
        prefix = prefix_of(shop)
        second = [key for key in shop.memory.keys if key.startswith(prefix + k.DOCUMENT)][1]
        losses = [lose(shop, second, prefix + b"e"), lose(shop, prefix + b"u", prefix + b"v")]
        running = Running(shop, repair_table(table_named(k.TABLE), losses, shop.environment, print)).advance(moment)
        if running.is_done:
            return
        shop.run(shop.client.update(USERS, [{"q": {"_id": "a"}, "u": {"$set": {"mail": "other"}}}]))
        shop.insert(document("b"))
        assert running.finish() is None
        assert valid_ids(shop) == ["a", "b"]


@pytest.mark.parametrize("is_of_older_release", [False, True])
def test_a_large_document_without_a_piece_is_deleted(is_of_older_release, monkeypatch):
    shop = Shop()
    if is_of_older_release:
        write_older_pieces(monkeypatch)
    shop.run(shop.client.create_indexes(USERS, [UNIQUE]))
    shop.insert({"_id": 7, "mail": "a", "scan": bytes(2_000_000)}, {"_id": 8, "mail": "b"})
    kind = k.PIECE if is_of_older_release else k.DOCUMENT
    key = next(key for key in shop.memory.keys if key.startswith(prefix_of(shop) + kind))
    shop.memory.pieces.clear()
    said = repair(shop, lose(shop, key if is_of_older_release else key + b"\0", key + b"\1"))
    assert said[0] == "Deleted the document { _id: 7 } of shop.users: part of its data was lost."
    assert valid_ids(shop) == [8]


def test_other_collections_cost_no_requests():
    def requests(others):
        shop = Shop()
        shop.insert(document("a"))
        for number in range(others):
            shop.run(shop.client.insert(Namespace("shop", f"other{number}"), [document("a")]))
        loss = lose(shop, prefix_of(shop) + b"d", prefix_of(shop) + b"e")
        return shop.requests_of(lambda: repair(shop, loss))

    assert requests(20) == requests(0)


@pytest.mark.slow
@pytest.mark.parametrize("kinds", [(), (k.INDEXES,), (k.UNIQUE_ENTRY,), (k.DOCUMENT,)])
def test_a_placed_collection_loses_its_name_and_one_kind_of_rows(kinds):
    shop, name = filled_shop(), Namespace("shop", "placed")
    own = prefix_of(shop, name)[: k.COLLECTION_ID_BYTES]
    keys = [k.name_key(*name), *[key for key in shop.memory.keys if key.startswith(own) and k.kind_of(key) in kinds]]
    losses = [lose(shop, key, key + b"\0") for key in keys]
    ids = stored_ids(shop)
    repair(shop, *losses)
    assert valid_ids(shop) == sorted(ids)
    for spec in ({"_id": "placed3"}, {"tenant": "3"}):
        assert shop.run(shop.client.count(Namespace(LOST_AND_FOUND, own.decode()), spec)) == ("placed3" in ids)
