"""Collections whose shard key places the documents: which buckets are asked, and what a move must keep."""

from random import Random
from typing import Any

import bson
import pytest
from bson import Decimal128, Int64, Regex

from tests.documents.store.change_streams import all_events, kinds, watch
from tests.documents.store.placed_shop import asked, is_valid, layout, placed
from tests.documents.store.shop import USERS, Shop
from tests.documents.store.stepping import all_of, at_each_step, rest_of, tiny_pages  # noqa: F401
from zkv.core.client.request import SCAN
from zkv.core.client.steps import Together
from zkv.core.node.app_rights.row_needs import RowNeeds
from zkv.documents.errors import Code, DocumentError
from zkv.documents.store.layout import keys, limits
from zkv.documents.store.layout.collection import Namespace
from zkv.documents.store.layout.placement import bucket_of_values
from zkv.documents.store.layout.retryable_writes import RetryId
from zkv.documents.store.operations.ttl_indexes import expire
from zkv.errors import Unavailable
from zkv.lab.loads.mongo_mirror import apply_event

SESSION = b"s" * 16


def update(shop: Shop, where: Any, change: Any, retry: RetryId | None = None, **options: Any) -> dict[str, Any]:
    return shop.run(shop.client.update(USERS, [{"q": where, "u": change, **options}], retry=retry))


def move(shop: Shop, identity: int, tenant: str) -> None:
    assert shop.run(shop.new_client().update(USERS, [{"q": {"_id": identity}, "u": {"$set": {"t": tenant}}}]))["n"]


@pytest.mark.parametrize("is_unique", [False, True])
def test_the_commands_of_one_tenant_ask_one_bucket(is_unique: bool) -> None:
    shop, add = placed(60, is_unique=is_unique), {"$inc": {"n": 1}}
    own = {bucket_of_values(layout(shop), ["a"])}
    assert own != {0}
    update(shop, {"t": "a", "at": 0}, add, RetryId(SESSION, 1))
    assert asked(shop, lambda: shop.find({"t": "a"}, sort={"at": -1}, limit=20)) == [own] * 2
    assert asked(shop, lambda: shop.find({"t": "a", "at": 4})) == [own] * 2
    assert asked(shop, lambda: shop.find({"t": "a", "_id": 4})) == [own]
    assert asked(shop, lambda: update(shop, {"t": "a", "at": 4}, add, RetryId(SESSION, 2))) == [own] * 3
    assert asked(shop, lambda: update(shop, {"t": "a", "_id": 6}, add, RetryId(SESSION, 3))) == [own] * 2

    def others() -> None:
        shop.run(shop.client.count(USERS, {"t": "a"}))
        shop.run(shop.client.distinct(USERS, "at", {"t": "a"}))
        shop.run(all_of(shop.client.aggregate(USERS, [{"$match": {"$and": [{"t": {"$in": ["a"]}}]}}])))
        shop.run(shop.client.update(USERS, [{"q": {"t": "a", "at": n}, "u": add} for n in range(4)]))
        update(shop, {"t": "a"}, add, multi=True)
        txn = shop.client.begin_transaction()
        shop.run(txn.within(txn.store.update(USERS, [{"q": {"t": "a", "at": 8}, "u": add}])))
        shop.run(txn.commit())

    assert set().union(*asked(shop, others)) == own


def test_an_insert_asks_two_buckets_and_a_lookup_by_id_takes_two_requests() -> None:
    shop = placed(2)
    [both] = asked(shop, lambda: shop.insert({"_id": 7, "t": "a"}))
    shop.client = shop.new_client()
    shop.find({"_id": 0})
    home, own = asked(shop, lambda: shop.find({"_id": 7}))
    assert (len(home), len(own), len(both), home | own) == (1, 1, 2, both)
    assert len(asked(shop, lambda: shop.find({"_id": 8}))) == 1


def test_a_remembered_bucket_saves_the_read_of_the_locator() -> None:
    shop, add = placed(1), {"$inc": {"n": 1}}
    assert len(asked(shop, lambda: update(shop, {"_id": 0}, add))) == 1
    move(shop, 0, "b")
    assert [len(asked(shop, lambda: shop.find({"_id": 0}))) for _ in range(2)] == [3, 1]
    for tenant in "cad":
        move(shop, 0, tenant)
        assert update(shop, {"_id": 0}, add, upsert=True)["nModified"] == 1
    move(shop, 0, "a")
    assert shop.find({"_id": 0}) == [{"_id": 0, "t": "a", "at": 0, "n": 4}]
    assert is_valid(shop)


@pytest.mark.parametrize("is_write", [False, True])
def test_a_remembered_bucket_is_not_asked_again_after_its_failure(is_write: bool) -> None:
    def refuse(_request: object) -> None:
        raise Unavailable("the shard has no leader")

    def call() -> object:
        return update(shop, {"_id": 0}, {"$inc": {"n": 1}}) if is_write else shop.find({"_id": 0})

    shop = placed(1)
    move(shop, 0, "b")
    remembered = asked(shop, call)[-1]
    move(shop, 0, "a")
    shop.memory.before = refuse
    for _ in range(2):  # a write first tries the cached document
        with pytest.raises(Unavailable):
            call()
    assert remembered not in asked(shop, call)


def test_an_id_is_unique_across_buckets() -> None:
    shop = placed(1)
    replies = [
        shop.insert({"_id": 0.0, "t": "b"}),
        shop.insert({"_id": 1, "t": "a"}, {"_id": 1, "t": "b"}),
        update(shop, {"_id": 0, "t": "b"}, {"$set": {"n": 1}}, upsert=True),
        update(shop, {"t": "b"}, {"$set": {"_id": 0}}, upsert=True),
    ]
    assert [reply["writeErrors"][0]["keyPattern"] for reply in replies] == [{"_id": 1}] * 4
    assert is_valid(shop)
    shop.memory.store(next(filter(keys.is_locator, shop.memory.keys)), None)
    assert not is_valid(shop)


@pytest.mark.parametrize("path", ["t", "t.u"])
def test_no_filter_loses_a_match_by_its_buckets(path: str) -> None:
    values = [1, 1.0, Int64(1), Decimal128("1.00"), 0, -0.0, None, "a", "A", "ab", {"x": 1}, {"x": 1.0}, Regex("^a")]
    documents = [{"t": value if path == "t" else {"u": value}} for value in values] + [{}, {"t": 5}]
    shops = [placed(key={path: "hashed"}), Shop()]
    tests = [*values, [1], [], {"$in": [Regex("^a"), 1]}, {"$in": []}, {"$exists": False}, {"$ne": 1}, {"$gte": 1}]
    filters = [{path: test} for test in tests] + [{"$or": [{path: 1}, {"_id": 7}]}, {"$expr": {"$eq": [f"${path}", 1]}}]
    results = []
    for shop in shops:
        shop.insert(*[{"_id": n, **one} for n, one in enumerate(documents)])
        folded = update(shop, {path: "a"}, {"$set": {"n": 1}}, multi=True, collation={"locale": "en", "strength": 1})
        results.append([folded, *[sorted(one["_id"] for one in shop.find(spec)) for spec in filters]])
    assert results[0] == results[1]


def test_arrays_and_large_keys_are_refused() -> None:
    shop = placed(2)
    replies = {
        Code.ShardKeyNotFound: shop.insert({"t": ["a"]}),
        Code.BadValue: shop.insert({"t": "a" * limits.SHARD_KEY_BYTES_MAX}),
        Code.NotSingleValueField: update(shop, {"_id": 0}, {"$set": {"t": ["a"]}}),
    }
    assert [reply["writeErrors"][0]["code"] for reply in replies.values()] == list(replies)


@pytest.mark.usefixtures("tiny_pages")
@pytest.mark.parametrize("in_transaction", [False, True])
@pytest.mark.parametrize("where", [{}, {"t": "a"}, {"at": {"$gte": 2}}])
@pytest.mark.parametrize("fields", [{"at": {"$add": ["$at", 50]}}, {"t": "b"}, {"t": {"$concat": ["$t", "x"]}}])
def test_update_many_changes_each_shard_key_once(where: Any, fields: Any, in_transaction: bool) -> None:
    shops, results = [placed(9, "abbc"), Shop()], []
    shops[1].insert(*shops[0].find())
    statements = [{"q": where, "u": [{"$set": {**fields, "n": {"$sum": ["$n", 1]}}}], "multi": True}]
    for shop in shops:
        shop.run(shop.client.create_indexes(USERS, [{"key": {"at": 1}, "unique": True}]))
        if in_transaction:
            txn = shop.client.begin_transaction()
            reply = shop.run(txn.within(txn.store.update(USERS, statements)))
            shop.run(txn.commit())
        else:
            reply = shop.run(shop.client.update(USERS, statements))
        results.append((reply, shop.find(sort={"_id": 1})))
    assert results[0] == results[1]
    assert is_valid(shops[0])


@pytest.mark.parametrize("where", [{"_id": 0}, {"_id": 0, "t": "a"}, {"t": "a"}, {"at": 0}])
def test_a_retry_finds_its_outcome_after_its_document_has_moved(where: Any) -> None:
    shop = placed(1)
    for tenant in "cad":
        assert update(shop, where, {"$set": {"t": "b"}, "$inc": {"n": 1}}, RetryId(SESSION, 1))["nModified"] == 1
        move(shop, 0, tenant)
        shop.client = shop.new_client()
    assert shop.find() == [{"_id": 0, "t": "d", "at": 0, "n": 1}]


def test_an_update_searches_once_although_its_commit_returns_no_versions() -> None:
    shop = placed(1, key={"_id": 1})
    write = shop.memory.write
    update(shop, {"at": 0}, {"$inc": {"n": 1}}, RetryId(SESSION, 0))
    commits = []

    def without_versions(operations: Any) -> list[object]:
        commits.append(operations)
        return [0 if isinstance(result, int) else result for result in write(operations)]

    shop.memory.write = without_versions
    for number in (1, 2, 3):
        update(shop, {"at": 0}, {"$inc": {"n": 1}}, RetryId(SESSION, number))
    assert len(commits) == 3
    for client in (shop.new_client(), shop.client):
        shop.run(client.update(USERS, [{"q": {"at": 0}, "u": {"$inc": {"n": 1}}}], retry=RetryId(SESSION, 4)))
    assert shop.find()[0]["n"] == 5


@pytest.mark.rule(86)
@pytest.mark.parametrize("row_bytes", [20, 1_000])
def test_a_lookup_by_id_follows_a_document_that_moves(row_bytes: int, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "ROW_BYTES", row_bytes)
    for shop, running in at_each_step(
        lambda: placed(1), lambda shop: all_of(shop.new_client().find(USERS, filter={"_id": 0}))
    ):
        move(shop, 0, "b")
        assert len(running.finish()) == 1


@pytest.mark.rule(86)
@pytest.mark.usefixtures("tiny_pages")
@pytest.mark.parametrize("options", [{}, {"sort": {"_id": -1}}, {"sort": {"at": 1}}, {"filter": {"at": {"$gte": 0}}}])
def test_a_cursor_meets_each_moving_document_once(options: Any) -> None:
    shop, rng = placed(24), Random(1)
    shop.run(shop.client.create_indexes(USERS, [{"key": {"at": 1}}]))
    wanted = [one["_id"] for one in shop.find(**options)]
    cursor, found = shop.run(shop.client.find(USERS, **options)), []
    while not cursor.is_exhausted:
        found += [bson.decode(one)["_id"] for one in shop.run(cursor.next_batch(2))]
        for _ in range(3):
            move(shop, rng.randrange(24), rng.choice("abc"))
    assert found == wanted if "sort" in options else sorted(found) == sorted(wanted)


def run_while_moving(shop: Shop, steps: Any, moves: int) -> Any:
    """Answer parallel requests in reverse order. Document 0 leaves its bucket just before that bucket is scanned."""
    tenants = ["ab"[number % 2] for number in range(moves + 1)]
    buckets = {tenant: bucket_of_values(layout(shop), [tenant]) for tenant in "ab"}

    def ask(request: Any) -> Any:
        if isinstance(request, Together):
            return [ask(part) for part in reversed(request.requests)][::-1]
        may_move = len(tenants) > 1 and getattr(request, "kind", None) == SCAN
        if may_move and keys.bucket_number_of(request.items[0].start) == buckets[tenants[0]]:
            del tenants[0]
            move(shop, 0, tenants[0])
        return shop.memory.ask(request)

    answer = None
    while True:
        try:
            answer = ask(steps.send(answer))
        except StopIteration as end:
            return end.value


@pytest.mark.rule(86)
@pytest.mark.parametrize("command", ["count", "update", "distinct", "skip"])
def test_a_repeated_read_misses_no_moving_document(command: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "MOMENT_ATTEMPTS", 2)
    shop, where = placed(2, "ac"), {"at": {"$gte": 0}}
    shop.run(shop.client.create_indexes(USERS, [{"key": {"at": 1}}]))
    for moves in (3, 10_000):
        move(shop, 0, "a")
        if command == "count":
            assert run_while_moving(shop, shop.client.count(USERS, where), moves) == 2
        elif command == "distinct":
            assert run_while_moving(shop, shop.client.distinct(USERS, "at", where), moves) == [0, 1]
        elif command == "update":
            steps = shop.client.update(USERS, [{"q": where, "u": {"$inc": {"n": 1}}, "multi": True}])
            assert run_while_moving(shop, steps, moves)["nModified"] == 2
        else:
            steps = all_of(shop.client.find(USERS, filter=where, sort={"at": 1}, skip=1))
            assert [one["_id"] for one in run_while_moving(shop, steps, moves)] == [1]


@pytest.mark.usefixtures("tiny_pages")
def test_a_cursor_fails_if_the_moves_of_its_pause_have_expired() -> None:
    shop = placed(24)
    cursor = shop.run(shop.client.find(USERS))
    shop.run(cursor.next_batch(1))
    move(shop, 23, "c")
    shop.memory.store(next(key for key in shop.memory.ttls if keys.kind_of(key) == keys.MOVES), None)
    with pytest.raises(DocumentError, match="another shard key"):
        shop.run(rest_of(cursor))


@pytest.mark.slow
@pytest.mark.usefixtures("tiny_pages")
@pytest.mark.parametrize(("is_build", "own_move"), [(False, {}), (False, {"$set": {"t": "b"}}), (True, {})])
def test_update_many_and_index_builds_miss_no_moving_document(is_build: bool, own_move: Any) -> None:
    def begin(shop: Shop) -> Any:
        if is_build:
            return shop.client.create_indexes(USERS, [{"key": {"at": 1}, "unique": True}])
        return shop.client.update(USERS, [{"q": {}, "u": {"$inc": {"n": 1}, **own_move}, "multi": True}])

    for shop, running in at_each_step(lambda: placed(8), begin):
        for identity, tenant in ((0, "b"), (1, "a"), (6, "c"), (7, "d")):
            move(shop, identity, tenant)
        assert isinstance(running.finish(), dict)
        assert is_valid(shop)
        assert is_build or [one["n"] for one in shop.find()] == [1] * 8


@pytest.mark.rule(86)
@pytest.mark.parametrize("is_timed", [False, True])
def test_the_events_of_an_id_keep_their_order_across_buckets(is_timed: bool) -> None:
    shop = placed(key={"t": 1})
    shop.memory.is_timed = is_timed
    shop.memory.cuts = list(layout(shop).prefixes)
    stream, wanted = watch(shop), []
    for first, second in ("ab", "cd", "ef", "gh"):
        shop.insert({"_id": 1, "t": first})
        move(shop, 1, second)
        shop.run(shop.client.delete(USERS, [{"q": {"_id": 1}, "limit": 1}]))
        wanted += [{"t": tenant, "_id": 1} for tenant in (first, first, second, second)]
    found = all_events(shop, stream)
    assert [one["documentKey"] for one in found] == wanted
    assert kinds(found) == [("insert", 1), ("delete", 1)] * 8


@pytest.mark.parametrize("is_by_id", [False, True])
def test_out_and_renames_keep_the_layout_and_events_have_the_key(
    is_by_id: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    if is_by_id:  # as release 0.5.0 has stored its collections
        monkeypatch.setattr("zkv.documents.store.spreading.shard_collection_command.ShardKey.placement", ())
    shop, other = placed(4), Namespace("shop", "other")
    shop.run(all_of(shop.client.aggregate(USERS, [{"$out": "users"}])))
    shop.run(shop.client.rename_collection(USERS, other))
    shop.run(shop.client.rename_collection(other, USERS))
    assert layout(shop).placement == (() if is_by_id else ("t",))
    stream = watch(shop)
    update(shop, {"_id": 1}, {"$set": {"n": 1}})
    assert [one["documentKey"] for one in all_events(shop, stream)] == [{"t": "b", "at": 1, "_id": 1}]
    shop.run(all_of(shop.client.aggregate(USERS, [{"$set": {"t": "c"}}, {"$merge": "users"}])))
    assert len(shop.find({"t": "c"})) == 4
    assert is_valid(shop)


def test_explain_names_the_buckets() -> None:
    shop = placed(4)
    replies = [shop.run(shop.client.explain(USERS, {"find": "users", "filter": spec})) for spec in ({"t": "a"}, {})]
    plans = [reply["queryPlanner"]["winningPlan"] for reply in replies]
    assert [(plan["stage"], len(plan["buckets"])) for plan in plans] == [("SINGLE_SHARD", 1), ("SHARD_MERGE", 16)]


def random_write(rng: Random) -> tuple[str, list[Any]]:
    """A command whose statements each match at most one document."""
    name, statements = rng.choice(["insert", "update", "update", "delete"]), []
    for _ in range(rng.choice((1, 1, 4))):
        n, fields = rng.randrange(8), {"t": rng.choice("abc"), "mail": rng.randrange(12)}
        where = {rng.choice(("_id", "at")): n} | rng.choice([{}, {"t": rng.choice("abc")}])
        whole = {"_id": n, "at": n, **fields}
        change = rng.choice([whole, {"$set": whole}, {"$inc": {"n": 1}, "$setOnInsert": whole}])
        upsert = {"q": where, "u": change, "upsert": rng.random() < 0.4}
        statements.append({"insert": whole, "update": upsert, "delete": {"q": where, "limit": 1}}[name])
    return name, statements


@pytest.mark.slow
@pytest.mark.parametrize("unique", [{"t": 1, "mail": 1}, {"mail": 1}])
def test_random_writes_have_the_results_of_an_unsharded_collection(unique: Any) -> None:
    shops, rng, copy = [placed(), Shop()], Random(1), {}
    for shop in shops:
        shop.run(shop.client.create_indexes(USERS, [{"key": unique, "unique": True}, {"key": {"at": 1}}]))
    shops[0].memory.cuts = list(layout(shops[0]).roots)
    stream = watch(shops[0])
    for number in range(300):
        (name, statements), results = random_write(rng), []
        for shop in shops:
            if number % 3:
                retry = RetryId(SESSION, number) if number % 2 else None
                reply = shop.run(getattr(shop.client, name)(USERS, statements, ordered=False, retry=retry))
            else:
                txn = shop.client.begin_transaction()
                reply = shop.run(txn.within(getattr(txn.store, name)(USERS, statements)))
                shop.run(txn.commit())
            results.append(
                [reply, shop.find(sort={"at": 1}), shop.find({"t": "a", "mail": {"$gt": 2}}, sort={"mail": 1})]
            )
        assert results[0] == results[1], statements
    for event in all_events(shops[0], stream):
        apply_event(copy, event)
    assert copy == {one["_id"]: one for one in shops[1].find()}
    assert is_valid(shops[0])


def test_special_indexes_samples_and_large_inserts_find_their_buckets() -> None:
    shop = placed()
    indexes = [{"key": {"place": "2d"}}, {"key": {"words": "text"}}, {"key": {"due": 1}, "expireAfterSeconds": 1}]
    shop.run(shop.client.create_indexes(USERS, indexes))
    fields = {"words": "red fox", "due": bson.DatetimeMS(0)}
    shop.insert(*[{"_id": str(n), "t": n % 50, "place": [n / 10, 0], **fields} for n in range(200)])
    for spec in ({"place": {"$near": [0, 0]}}, {"$text": {"$search": "fox"}}):
        assert (len(shop.find(spec)), len(shop.find(spec | {"t": 1}))) == (200, 4)
    assert len(shop.find(sort={"$natural": 1})) == 200
    assert len(shop.run(all_of(shop.client.aggregate(USERS, [{"$sample": {"size": 3}}])))) == 3
    assert shop.run(expire(shop.client._state, layout(shop))) == 200
    assert is_valid(shop)


def test_the_user_of_an_app_may_store_all_rows_of_inserts_and_moves() -> None:
    shop = placed()
    shop.memory.writes.clear()
    shop.insert({"_id": 7, "t": "a"})
    move(shop, 7, "b")
    needs = RowNeeds(lambda key: b"")
    for operation in [one for write in shop.memory.writes for one in write if hasattr(one, "value")]:
        needs.put(operation.key, operation.value)
    assert {prefix[: keys.COLLECTION_ID_BYTES] for _, prefix in needs.collections} == {layout(shop).id}
