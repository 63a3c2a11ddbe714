"""Commands of several steps, stopped after each request: housekeeping ends them, and their client then does no harm."""

import random
from collections.abc import Callable
from functools import partial
from typing import Any

import bson
import pytest
from bson import ObjectId

from tests.documents.store.shop import USERS, Shop
from tests.documents.store.stepping import (
    Running,
    all_of,
    at_each_step,
    checked_content,
    expire_leases,
    keep_house,
    restore,
    tiny_pages,  # noqa: F401  a fixture
)
from zkv.core.shard.atomic_batch import CheckVersion
from zkv.core.shard.commands import Put
from zkv.documents.errors import Code
from zkv.documents.methods import CollectionMethods
from zkv.documents.store.document_store import DocumentStore
from zkv.documents.store.layout.collection import Namespace
from zkv.documents.store.layout.keys import NOTES, kind_of
from zkv.documents.store.layout.requests import Steps
from zkv.errors import Timeout

pytestmark = pytest.mark.usefixtures("tiny_pages")

REPORT = Namespace("shop", "report")
GOOD = [{"key": {"name": 1}, "unique": True}, {"key": {"tags": 1}}]
BAD = [{"key": {"name": 1}, "unique": True}, {"key": {"half": 1}, "unique": True}, {"key": {"tags": 1}}]


def filled(*, is_sharded: bool = False) -> Shop:
    shop = Shop()
    shop.run(shop.client.create_collection(USERS, is_sharded=is_sharded))
    shop.insert(*({"_id": one, "name": one, "half": min(one, 4), "tags": [one, 9]} for one in range(6)))
    shop.run(shop.client.insert(REPORT, [{"_id": 100, "name": 100}]))
    shop.run(shop.client.create_indexes(REPORT, [{"key": {"name": 1}}]))
    return shop


def build(specs: list[dict[str, Any]], shop: Shop) -> Steps[Any]:
    return shop.new_client().create_indexes(USERS, specs)


def out(shop: Shop) -> Steps[Any]:
    return all_of(shop.new_client().aggregate(USERS, [{"$out": "report"}]))


def names(shop: Shop, namespace: Namespace = USERS) -> list[str]:
    return [index["name"] for index in shop.run(shop.client.list_indexes(namespace))][1:]


COMMANDS: dict[str, Callable[[Shop], Steps[Any]]] = {
    "createIndexes": partial(build, GOOD),
    "createIndexes with a duplicate": partial(build, BAD),
    "out": out,
    "drop": lambda shop: shop.new_client().drop_collection(USERS),
    "dropDatabase": lambda shop: shop.new_client().drop_database("shop"),
    "dropIndexes": lambda shop: shop.new_client().drop_indexes(REPORT, "*"),
    "rename": lambda shop: shop.new_client().rename_collection(USERS, REPORT, drop_target=True),
}


@pytest.mark.slow
@pytest.mark.parametrize("name", COMMANDS)
def test_a_stopped_command_has_its_whole_effect_or_none(name: str) -> None:
    shop = filled()
    before = checked_content(shop)
    expected = Running(shop, COMMANDS[name](shop)).finish()
    keep_house(shop)
    after = checked_content(shop)
    for shop, running in at_each_step(filled, COMMANDS[name]):
        expire_leases(shop)
        keep_house(shop)
        assert checked_content(shop) in (before, after)
        outcome = running.finish()
        expire_leases(shop)
        keep_house(shop)
        is_rolled_back = name == "out" and outcome == Code.CommandFailed
        assert (outcome, checked_content(shop)) == ((outcome, before) if is_rolled_back else (expected, after))


@pytest.mark.parametrize("name", ["createIndexes", "out"])
def test_housekeeping_leaves_a_command_with_a_lease_alone(name: str) -> None:
    for shop, running in at_each_step(filled, COMMANDS[name], stride=2):
        is_leased = any(key.startswith(b"catalogue/l") for key in shop.memory.keys)
        before = names(shop)
        keep_house(shop)
        assert names(shop) == before or not is_leased
        assert not isinstance(running.finish(), int)


def test_a_failed_command_leaves_none_of_its_indexes() -> None:
    shop = filled()
    assert Running(shop, build(BAD, shop)).finish() == Code.DuplicateKey
    assert names(shop) == []
    assert shop.insert({"_id": 10, "name": 1}) == {"n": 1}


def test_an_unready_index_is_not_listed_and_not_used() -> None:
    for shop, running in at_each_step(filled, partial(build, GOOD), stride=2):
        listed = names(shop)
        assert listed in ([], ["name_1", "tags_1"])
        assert shop.run(shop.client.collection_stats(USERS))["nindexes"] == len(listed) + 1
        assert len(shop.find({"tags": 9})) == 6
        hinted = Running(shop, shop.client.count(USERS, {"tags": 9}, hint="tags_1")).finish()
        assert hinted == (6 if listed else Code.BadValue)
        running.finish()


@pytest.mark.rule(43)
def test_a_build_continues_where_it_was() -> None:
    for shop, _ in at_each_step(partial(filled, is_sharded=True), partial(build, [{"key": {"name": 1}}]), stride=7):
        expire_leases(shop)
        keep_house(shop)
        checks = [one.key for batch in shop.memory.writes for one in batch if isinstance(one, CheckVersion)]
        documents = [key for key in checks if key[17:19] == b"/d"]
        assert len(documents) == 6 * len(checked_content(shop)["users"][0])


@pytest.mark.slow
def test_a_paused_builder_does_not_bring_back_a_dropped_index() -> None:
    for shop, running in at_each_step(filled, partial(build, GOOD)):
        if Running(shop, shop.client.drop_indexes(USERS, "name_1")).finish() == Code.IndexNotFound:
            continue
        left = names(shop)
        keep_house(shop)
        assert running.finish() == Code.IndexBuildAborted or left == ["tags_1"]
        keep_house(shop)
        assert checked_content(shop)["users"][0] == left


def test_a_build_follows_its_collection_to_another_name() -> None:
    shop = filled()
    running = Running(shop, build(GOOD, shop)).advance(15)
    shop.run(shop.client.rename_collection(USERS, REPORT, drop_target=True))
    assert running.finish()["numIndexesAfter"] == 3
    assert names(shop, REPORT) == ["name_1", "tags_1"]


@pytest.mark.parametrize("seed", range(8))
def test_builders_and_writers_at_once_leave_exact_indexes(seed: int) -> None:
    """The names are always unique, so no builder may report a duplicate."""
    source, shop = random.Random(seed), filled()
    builders = [Running(shop, build(GOOD, shop)) for _ in range(2)]
    while running := [one for one in builders if not one.is_done]:
        source.choice(running).advance(source.randrange(1, 4))
        free = sorted(set(range(8)) - {one["name"] for one in shop.find()})
        change = {"$set": {"name": source.choice(free), "tags": source.sample(range(5), 2)}}
        shop.run(shop.client.update(USERS, [{"q": {"_id": source.randrange(6)}, "u": change}]))
    assert [one.outcome["numIndexesAfter"] for one in builders] == [3, 3]
    assert checked_content(shop)["users"][0] == ["name_1", "tags_1"]


def test_a_build_ends_beside_a_document_that_changes_in_each_round_trip() -> None:
    shop = filled()

    def write(client: DocumentStore) -> Steps[None]:
        for _ in range(1_000):
            yield from client.update(USERS, [{"q": {"_id": 3}, "u": {"$inc": {"visits": 1}}}])

    builder, writer = Running(shop, build(GOOD, shop)), Running(shop, write(shop.client))
    while not builder.is_done:
        builder.advance(1)
        assert not writer.advance(1).is_done
    assert checked_content(shop)["users"][0] == ["name_1", "tags_1"]


def test_an_error_of_the_cluster_does_not_deny_the_build() -> None:
    shop = filled()
    written = len(shop.memory.writes)

    def fail(_: object) -> None:
        if len(shop.memory.writes) > written:
            raise Timeout("no answer")

    shop.memory.before = fail
    with pytest.raises(Timeout, match="may or may not"):
        shop.run(build(GOOD, shop))


def half_built_by_release_0_2_0() -> Shop:
    """The index row has unready indexes without a build, and the name has no earlier versions."""
    shop = filled()
    collection = shop.run(shop.client._state.catalogue.current(USERS))
    indexes = [
        {"number": number, "name": f"{path}_1", "fields": [[path, False]], "ready": False, "multikey": False}
        | {"options": {"key": {path: 1}, "unique": True}}
        for number, path in ((1, "half"), (2, "name"))
    ]
    name = {"id": collection.id, "uuid": collection.uuid, "sharded": False, "options": {}}
    old = {
        collection.prefixes[0] + b"c": (0, bson.encode({"next": 3, "validation": b"", "indexes": indexes})),
        b"catalogue/nshop\0users": (0, bson.encode(name)),
    }
    restore(shop, shop.memory.rows | old)
    return shop


def test_half_built_indexes_of_release_0_2_0_are_finished_or_dropped() -> None:
    shop = half_built_by_release_0_2_0()
    assert names(shop) == []
    keep_house(shop)
    keep_house(shop)
    assert checked_content(shop)["users"][0] == ["name_1"]


def test_a_build_waits_for_the_documents_of_a_restore() -> None:
    shop = half_built_by_release_0_2_0()
    prefix = shop.run(shop.client._state.catalogue.current(USERS)).prefixes[0]
    later = {key: shop.memory.rows[key] for key in [key for key in shop.memory.keys if key.startswith(prefix)][3:]}
    for key in later:
        shop.memory.store(key, None)
    assert Running(shop, shop.new_client().finish_builds()).finish() == Code.InternalError
    for key, row in later.items():
        shop.memory.store(key, row)
    keep_house(shop)
    assert checked_content(shop)["users"][0] == ["name_1"]


def test_python_client_ends_abandoned_work_without_a_gateway() -> None:
    shop = half_built_by_release_0_2_0()
    Running(shop, out(shop)).advance(16)
    assert len(shop.run(shop.client.list_collections("shop"))) == 3
    expire_leases(shop)
    users = CollectionMethods(shop.client, USERS)
    shop.run(users.create_index("tags"))
    shop.run(users.drop_index("tags_1"))
    assert {name: indexes for name, (indexes, _) in checked_content(shop).items()} == {
        "report": ["name_1"],
        "users": ["name_1"],
    }


def test_temporary_collection_of_release_0_2_0_is_dropped_after_a_day() -> None:
    shop = Shop()
    name = f"tmp.agg_out.{ObjectId((shop.now_ms // 1_000).to_bytes(4, 'big') + bytes(8))}"
    shop.run(shop.client.insert(Namespace("shop", name), [{"_id": 1}]))
    keep_house(shop)
    assert list(checked_content(shop)) == [name]
    shop.wait(86_401)
    keep_house(shop)
    assert checked_content(shop) == {}


def test_out_does_not_undo_an_index_that_is_created_meanwhile() -> None:
    for shop, running in at_each_step(filled, out):
        shop.run(shop.client.create_indexes(REPORT, [{"key": {"_id": -1}}]))
        assert running.finish() in ([], Code.CommandFailed)
        keep_house(shop)
        assert checked_content(shop)["report"][0] == ["name_1", "_id_-1"]


def test_a_paused_drop_of_a_database_keeps_later_collections() -> None:
    for shop, running in at_each_step(filled, COMMANDS["dropDatabase"]):
        shop.run(shop.client.drop_database("shop"))
        shop.insert({"_id": 1})
        running.finish()
        keep_house(shop)
        assert checked_content(shop) == {"users": ([], [{"_id": 1}])}


def test_a_paused_garbage_collection_deletes_nothing_that_was_restored() -> None:
    backup = filled()

    def dropped() -> Shop:
        shop = filled()
        shop.run(shop.client._state.catalogue.drop(USERS))
        return shop

    for shop, running in at_each_step(dropped, lambda shop: shop.new_client().collect_garbage()):
        restore(shop, backup.memory.rows)
        running.finish()
        assert checked_content(shop) == checked_content(backup)


@pytest.mark.slow
def test_a_build_survives_a_change_of_the_index_row_by_the_last_release() -> None:
    for shop, running in at_each_step(filled, partial(build, GOOD)):
        for key in [key for key in shop.memory.keys if key.endswith(b"/c")]:
            row = bson.decode(shop.memory.rows[key][1])
            row["indexes"] = [
                {name: one[name] for name in one.keys() - {"build", "progress"}} for one in row["indexes"]
            ]
            shop.memory.write([Put(key, bson.encode(row))])
        assert running.finish() == {"numIndexesBefore": 1, "numIndexesAfter": 3}
        assert checked_content(shop)["users"][0] == ["name_1", "tags_1"]


def test_a_collection_without_free_index_numbers_stays_writable() -> None:
    shop = filled()
    catalogue = shop.client._state.catalogue
    assert shop.run(catalogue.change_indexes(shop.run(catalogue.current(USERS)), [], 2**16 - 1))
    assert Running(shop, build(GOOD, shop)).finish() == Code.CannotCreateIndex
    assert shop.insert({"_id": 9, "name": 9}) == {"n": 1}


@pytest.mark.slow
@pytest.mark.parametrize("specs", [GOOD, [{"key": {"half": 1}, "unique": True}]])
def test_a_restored_build_waits_for_all_rows_of_its_collection(specs: list[dict[str, Any]]) -> None:
    def make() -> Shop:
        shop = filled()
        shop.run(shop.client.update(USERS, [{"q": {"_id": 5}, "u": {"$set": {"half": 0}}}]))
        return shop

    finished = make()
    Running(finished, build(specs, finished)).finish()
    keep_house(finished)
    expected = checked_content(finished)
    for shop, _ in at_each_step(make, partial(build, specs), stride=4):
        expire_leases(shop)
        backup = dict(shop.memory.rows)
        users = shop.run(shop.client._state.catalogue.current(USERS))
        if users.ready_indexes == list(users.indexes):
            continue
        keys = sorted(key for key in backup if key.startswith(users.id) and kind_of(key) != NOTES)
        for place in range(len(keys)):
            restore(shop, {key: row for key, row in backup.items() if key not in keys[place:]})
            Running(shop, shop.new_client().finish_builds()).finish()
            shop.memory.write([Put(key, backup[key][1]) for key in keys[place:]])
            expire_leases(shop)
            keep_house(shop)
            assert checked_content(shop) == expected
