"""The declared indexes of an older and a newer release on one collection."""

from functools import partial
from itertools import count
from typing import Any

import pytest

import zkv
from tests.client.models.indexed_users import User, migrate, process
from tests.documents.store.shop import USERS, Shop
from tests.documents.store.stepping import at_each_step, expire_leases, run_interrupted
from zkv import Index

UNIQUE = Index("email", unique=True)


@pytest.fixture
def shop() -> Shop:
    return Shop()


def test_a_write_builds_a_dropped_unique_index_again_or_is_refused(shop: Shop) -> None:
    users, loader = process(shop, UNIQUE), process(shop).raw
    users.insert_one(User("a"))
    for writer in (users, process(shop, UNIQUE)):
        loader.drop_index("email_1")
        with pytest.raises(zkv.DocumentError, match="E11000"):
            writer.insert_one(User("a"))
    loader.drop_index("email_1")
    loader.insert_one({"email": "a"})
    with pytest.raises(zkv.DocumentError, match="delete the duplicates") as refused:
        users.insert_one(User("b"))
    assert refused.value.code == 67
    users.delete_many({})
    users.ensure_indexes()
    assert "email_1" in users.raw.index_information()


def test_a_retired_index_that_a_migration_has_brought_back_is_built_again(shop: Shop) -> None:
    users = process(shop, UNIQUE)
    users.insert_one(User("a"))
    migrate(shop, process(shop))
    users.insert_one(User("b"))
    migrate(shop, users)
    process(shop).raw.drop_index("email_1")
    with pytest.raises(zkv.DocumentError, match="E11000"):
        users.insert_one(User("a"))


@pytest.mark.parametrize("is_same_client", [False, True])
def test_concurrent_first_writes_log_no_warning(is_same_client: bool, caplog: pytest.LogCaptureFixture) -> None:
    for answers in count(1):
        shop = Shop()
        users = process(shop, UNIQUE, "phone")
        other = users if is_same_client else process(shop, UNIQUE, "phone")
        if not run_interrupted(
            shop, partial(users.insert_one, User("a")), answers, partial(other.insert_one, User("b"))
        ):
            break
        assert users.distinct("email") == ["a", "b"]
    assert answers > 10
    assert not caplog.records


@pytest.mark.rule(43)
def test_a_paused_process_does_not_undo_a_migration() -> None:
    specs = [{"key": {"email": 1}}]
    for shop, paused in at_each_step(Shop, lambda shop: shop.new_client().declared_indexes(USERS, specs).build()):
        expire_leases(shop)
        migrate(shop, process(shop, "email"))
        migrate(shop, process(shop))
        paused.finish()
        assert list(process(shop).raw.index_information()) == ["_id_"]


@pytest.mark.parametrize("index", ["email", "phone"])
def test_an_older_process_leaves_the_result_of_a_migration(shop: Shop, index: str) -> None:
    old, new = process(shop, UNIQUE), process(shop, index)
    old.raw.create_index("email", unique=True)
    migrate(shop, new)
    old.ensure_indexes()
    old.insert_many([User("a"), User("a")])
    assert list(new.raw.index_information()) == ["_id_", f"{index}_1"]


def test_only_a_new_unique_rule_waits_for_the_migration(shop: Shop) -> None:
    old, new = process(shop, "email"), process(shop, UNIQUE)
    old.insert_one(User("a"))
    process(shop, Index("email", sparse=True)).insert_one(User("b"))
    for call in (new.ensure_indexes, partial(new.insert_one, User("a"))):
        with pytest.raises(zkv.DocumentError, match="zkv migrate"):
            call()
    migrate(shop, new)
    new.insert_one(User("c"))
    old.insert_one(User("d"))
    with pytest.raises(zkv.DocumentError, match="E11000"):
        old.insert_one(User("c"))


def test_an_update_repairs_duplicates_and_adds_none(shop: Shop) -> None:
    process(shop).insert_many([User("a"), User("a"), User("b")])
    users = process(shop, UNIQUE, Index([("email", "text")]))
    assert users.count_documents({"$text": {"$search": "b"}}) == 1
    shop.wait(60)
    assert shop.requests_of(lambda: users.count_documents({})) == 1
    assert users.update_many({}, {"$set": {"phone": "1"}}).modified_count == 3
    assert shop.requests_of(lambda: users.update_one({}, {"$set": {"phone": "2"}})) < 7  # no further build
    with pytest.raises(zkv.DocumentError, match="duplicates"):
        users.update_one({"email": "a"}, {"$set": {"email": "b"}})
    users.update_one({"email": "a"}, {"$set": {"email": "c"}})
    shop.wait(60)
    users.insert_one(User("d"))
    assert users.distinct("email") == ["a", "b", "c", "d"]


def test_an_index_serves_before_the_first_write(shop: Shop) -> None:
    assert process(shop, "email").find_one() is None
    assert not shop.memory.keys
    assert process(shop, Index([("email", "text")])).find_one({"$text": {"$search": "b"}}) is None
    assert process(shop, "email").find({}, hint="email_1").to_list() == []


def test_unchanged_indexes_cost_no_request(shop: Shop) -> None:
    process(shop, "email").insert_one(User("a"))

    def costs(users: Any) -> list[int]:
        read, write = partial(users.count_documents, {}), partial(users.insert_one, User("a"))
        first = shop.requests_of(read)
        write()
        return [first, shop.requests_of(read), shop.requests_of(write)]

    assert costs(process(shop, "email")) == costs(process(shop))


@pytest.mark.parametrize("options", [{}, {"sparse": True}, {"collation": {"locale": "en", "strength": 2}}])
def test_an_optional_unique_field_allows_many_nones(shop: Shop, options: dict[str, Any]) -> None:
    users = process(shop, Index("phone", unique=True, **options))
    users.insert_many([User("a"), User("b"), User("c", "1")])
    with pytest.raises(zkv.DocumentError, match="E11000"):
        users.update_one({"email": "a"}, {"$set": {"phone": "1"}})
    for condition, expected in (("1", 1), (None, 2), ({"$in": ["1", "2"]}, 1), ({"$in": ["1", None]}, 3)):
        assert users.count_documents({"phone": condition}) == expected
    assert users.count_documents({"phone": {"$ne": "1"}}) == len(users.find().sort("phone").to_list()) - 1 == 2
    store = shop.client.with_collation(options.get("collation", {"locale": "simple"}))
    assert "phone_1" in str(shop.run(store.explain(USERS, {"find": "users", "filter": {"phone": "1"}})))


def test_none_is_a_value_among_several_fields_unless_the_index_is_sparse(shop: Shop) -> None:
    strict, sparse = (
        process(shop, Index([("email", 1), ("phone", 1)], unique=True, sparse=on)) for on in (False, True)
    )
    with pytest.raises(zkv.DocumentError, match="E11000"):
        strict.insert_many([User("a"), User("a")])
    migrate(shop, sparse)
    sparse.insert_one(User("a"))
    assert sparse.count_documents({"email": "a"}) == 2


@pytest.mark.parametrize("sparse", [False, True])
def test_an_index_that_includes_none_serves_until_the_migration(shop: Shop, sparse: bool) -> None:
    users = process(shop, Index("phone", unique=True, sparse=sparse))
    users.raw.create_index("phone", unique=True, sparse=sparse)
    users.ensure_indexes()
    users.insert_many([User("a"), User("b", "1")])
    migrate(shop, users)
    users.insert_one(User("c"))
    assert users.count_documents({"phone": None}) == 2


def test_queries_for_none_still_have_an_index(shop: Shop) -> None:
    users = process(shop, Index("phone", unique=True))
    users.insert_many([User("c", "1"), User("a"), User("b")])
    for hint in ("phone_1", [("phone", 1)]):
        assert [one.phone for one in users.find({}, hint=hint)] == [None, None, "1"]
    for query in ({"filter": {"phone": None}}, {"sort": {"phone": 1}}, {"filter": {"phone": {"$gt": "0"}}}):
        plans = shop.run(shop.client.explain(USERS, {"find": "users", **query}))["queryPlanner"]
        assert "IXSCAN" in str(plans["winningPlan"])
        assert "IXSCAN" not in str(plans["rejectedPlans"])
    users.raw.create_index("phone", unique=True)
    assert list(users.raw.index_information()) == ["_id_", "phone_1"]
    users.raw.aggregate([{"$out": "users"}]).to_list()
    assert "IXSCAN" in str(users.find({"phone": None}).explain())
    users.raw.drop_index("phone_1")
    assert "IXSCAN" not in str(users.raw.find({"phone": None}).explain())


def test_a_process_that_drops_its_own_index_builds_it_again(shop: Shop) -> None:
    process(shop, UNIQUE).insert_one(User("a"))
    users = process(shop, UNIQUE)
    for email in "bc":
        users.raw.drop_index("email_1")
        users.raw.insert_one({"email": email})
        with pytest.raises(zkv.DocumentError, match="E11000"):
            users.insert_one(User(email))
    migrate(shop, process(shop))
    users.insert_one(User("a"))


def test_an_optional_unique_field_can_be_the_shard_key(shop: Shop) -> None:
    users = process(shop, Index("phone", unique=True))
    users.insert_one(User("a", "1"))
    shop.run(shop.client.shard_collection(USERS, {"phone": 1}, is_unique=True))
    users.insert_many([User("b"), User("c")])
    assert users.count_documents({"phone": None}) == 2


@pytest.mark.parametrize("is_new_process", [False, True])
def test_the_next_write_builds_the_indexes_after_all_were_dropped(shop: Shop, is_new_process: bool) -> None:
    users, loader = process(shop, UNIQUE), process(shop).raw
    users.insert_one(User("a"))
    for email in "bc":
        loader.drop_index("*")
        loader.insert_one({"email": email})
        with pytest.raises(zkv.DocumentError, match="E11000"):
            (process(shop, UNIQUE) if is_new_process else users).insert_one(User(email))


@pytest.mark.parametrize("later", [UNIQUE, "phone"])
@pytest.mark.parametrize("order", [None, [("email", -1)], [("phone", 1)]])
@pytest.mark.parametrize("only_ids", [False, True])
def test_a_cursor_outlives_the_migration_of_its_index(
    shop: Shop, later: Any, order: Any, only_ids: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("zkv.documents.methods.BATCH_DOCUMENTS", 3)
    users = process(shop, "email")
    users.insert_many([User(f"{number:02}", str(number)) for number in range(20)])
    find = partial(users.raw.find, projection={"_id": 1}) if only_ids else users.find
    first, cursor = (find({"email": {"$gt": "00"}}, sort=order, skip=2, limit=15) for _ in range(2))
    expected, found = first.to_list(), []
    for index in (later, "email"):
        found += [next(cursor) for _ in range(4)]
        migrate(shop, process(shop, index))
    assert [*found, *cursor] == expected


@pytest.mark.parametrize("command", ["$out", "shardCollection", "renameCollection"])
def test_a_pruned_index_stays_absent_after_a_command_that_keeps_the_indexes(shop: Shop, command: str) -> None:
    process(shop, UNIQUE).ensure_indexes()
    migrate(shop, process(shop))
    if command == "$out":
        process(shop).raw.aggregate([{"$out": "users"}]).to_list()
    elif command == "shardCollection":
        shop.run(shop.client.shard_collection(USERS, {"_id": "hashed"}))
    else:
        other = USERS._replace(collection="other")
        shop.run(shop.client.rename_collection(USERS, other))
        shop.run(shop.client.rename_collection(other, USERS))
    process(shop, UNIQUE).insert_one(User("a"))
    assert "email_1" not in process(shop).raw.index_information()
