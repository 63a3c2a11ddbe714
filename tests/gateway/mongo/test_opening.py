"""The store opens a collection only for a user with the right, whatever form the command has."""

import random
from collections.abc import Iterator
from itertools import pairwise
from typing import Any

import bson
import pytest
from bson import Int64

from tests.gateway.mongo.cursors import more
from tests.gateway.mongo.examples import EXAMPLES, pipeline
from tests.gateway.mongo.secured import SESSION, Document, Secured, frame
from zkv.core.access.rules import Right
from zkv.core.client.changefeeds.cursor import RangePosition, decode_cursor, encode_cursor
from zkv.core.client.request import READ, SCAN, KeyRequest
from zkv.core.commit_times import later_by
from zkv.core.formats.upkeep import APPS_WITH_TENANTS
from zkv.core.shard.changefeed.records import position_after, position_of
from zkv.core.shard.commands import Put
from zkv.documents.errors import Code
from zkv.documents.store.catalogue import catalogue
from zkv.documents.store.change_streams.resume_tokens import ResumeToken, parse_token
from zkv.documents.store.changes.reused_names import watch_row
from zkv.documents.store.layout.collection import decode_name_row
from zkv.documents.store.layout.keys import (
    CATALOGUE_CHECKPOINTS,
    CATALOGUE_NAMES,
    name_key,
)

SECRET = "of-another-database"
UNKNOWN_FIELD = 40415
WATCH = pipeline({"$changeStream": {}})


def token_of(reply: Document, **changes: object) -> Document:
    fields = bson.decode(bytes.fromhex(reply["cursor"]["postBatchResumeToken"]["_data"]))
    return {"_data": bson.encode(fields | changes).hex()}


def resumed(token: Document, on: object = "people") -> Document:
    return pipeline({"$changeStream": {"resumeAfter": token}}, on=on)


@pytest.mark.parametrize(
    ("command", "code"),
    [
        (
            pipeline({"$documents": [{}]}, {"$merge": {"into": {"db": "shop", "coll": "people", "into": 1}}}, on=1),
            UNKNOWN_FIELD,
        ),
        (pipeline({"$changeStream": {}, "$documents": []}, on=1), 40323),
        ({"explain": {"unknown": "people", "find": 1}}, Code.CommandNotFound),
        ({"explain": {"listCollections": "people", "find": 1}}, UNKNOWN_FIELD),
        ({"explain": {"whatsmyuri": "people"}}, Code.CommandNotSupported),
    ],
)
def test_a_second_meaning_of_a_command_is_refused(secured: Secured, command: Document, code: int) -> None:
    secured.insert("shop.people", {"_id": 1})
    assert secured.run("none", command).get("code") == code
    assert secured.documents("shop.people") == [{"_id": 1}]


def test_a_refusal_does_not_depend_on_the_collection(secured: Secured) -> None:
    def refusals() -> list[str]:
        replies = [secured.run("other", command) for command in EXAMPLES.values()]
        return [reply["errmsg"] for reply in replies if reply.get("code") == Code.Unauthorized]

    without = refusals()
    secured.insert("shop.people", {"_id": 1})
    assert refusals() == without


def test_statistics_count_only_what_the_user_may_read(secured: Secured) -> None:
    secured.insert("shop.people", {"_id": 1})
    before = secured.ok("reader", {"listDatabases": 1, "$db": "admin"})["databases"]
    secured.insert("shop.orders", {"text": SECRET})
    assert secured.ok("reader", {"listDatabases": 1, "$db": "admin"})["databases"] == before


def test_the_unfinished_results_of_out_need_the_right_to_the_database(secured: Secured) -> None:
    secured.grant("reader", (Right.READ, "documents.shop.t*"))
    assert secured.run("reader", {"find": "tmp.out." + 24 * "a"}).get("code") == Code.Unauthorized


@pytest.mark.parametrize("database", ["shop.people", "", "Shop", "shop\n", "shop\0", "*"])
def test_a_similar_name_is_not_the_granted_one(secured: Secured, database: str) -> None:
    for command in ({"insert": "x", "documents": [{}]}, pipeline({"$changeStream": {}}, on=1), {"dropDatabase": 1}):
        assert secured.run("owner", command | {"$db": database}).get("code") in (
            Code.Unauthorized,
            Code.InvalidNamespace,
        )


@pytest.mark.parametrize(("on", "scope"), [("people", "shop.people"), (1, "shop.")])
def test_a_resume_token_does_not_open_another_collection(secured: Secured, on: object, scope: str) -> None:
    secured.insert("crm.people", {})
    opened = secured.ok("admin", WATCH | {"$db": "crm"})
    secured.insert("crm.people", {"text": SECRET})
    reply = secured.run("browser", resumed(token_of(opened, scope=scope), on))
    assert reply.get("code") == Code.InvalidResumeToken


@pytest.mark.parametrize("is_merged", [False, True])
def test_a_stream_does_not_follow_a_collection_out_of_the_grant(secured: Secured, is_merged: bool) -> None:
    """The token says that the stream has returned the event of the rename already."""
    secured.insert("shop.people", {})
    opened = secured.ok("reader", WATCH)
    ahead = RangePosition(b"", b"", position_of(secured.memory.version + 9))
    later = later_by(secured.seen.highest, 20_000) if is_merged else 0
    token = parse_token(token_of(opened, returned=encode_cursor(1, [ahead])))
    stream = secured.ok("reader", resumed(token._replace(time=later, is_merged=is_merged).encode()))
    secured.ok("admin", {"renameCollection": "shop.people", "to": "crm.people", "$db": "admin"})
    secured.seen.note(later)
    secured.insert("crm.people", *({"text": SECRET} for _ in range(9)))
    reply = secured.run("reader", more(stream))
    assert SECRET not in str(reply)
    assert reply["code"] == Code.Unauthorized


def test_a_stream_is_resumed_up_to_the_rename_of_its_collection(secured: Secured) -> None:
    secured.insert("shop.people", {})
    opened = secured.ok("browser", WATCH)
    secured.insert("shop.people", {})
    secured.ok("admin", {"renameCollection": "shop.people", "to": "shop.persons", "$db": "admin"})
    events = secured.ok("browser", resumed(token_of(opened)))["cursor"]["firstBatch"]
    assert [event["operationType"] for event in events] == ["insert", "rename", "invalidate"]


@pytest.mark.parametrize("is_sharded", [False, True])
@pytest.mark.parametrize("is_dropped", [False, True])
def test_a_rename_does_not_open_earlier_changes(secured: Secured, is_sharded: bool, is_dropped: bool) -> None:
    if is_sharded:
        secured.ok("admin", {"shardCollection": "crm.a", "key": {"_id": "hashed"}, "$db": "admin"})
    opened = secured.ok("browser", pipeline({"$changeStream": {}}, on=1))
    for name, following in pairwise(["crm.a", "shop.b", "crm.b", "shop.c", "shop.d"]):
        secured.insert(name, *({"_id": f"{name} {number}"} for number in range(3)))
        secured.ok("admin", {"renameCollection": name, "to": following, "$db": "admin"})
    secured.insert("shop.d", {"_id": "shop.d"})
    if is_dropped:
        secured.ok("admin", {"drop": "d"})
    events = secured.ok("browser", resumed(token_of(opened), 1))["cursor"]["firstBatch"]
    inserted = [event["documentKey"]["_id"][:6] for event in events if event["operationType"] == "insert"]
    assert inserted == [*["shop.b"] * 3, *["shop.c"] * 3, "shop.d"]


def as_release_0_2(secured: Secured, command: Document) -> None:
    """That release writes no rows with the name of a collection."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(catalogue, "name_rows", lambda *_, **__: [])
        secured.ok("admin", command)


def rename(source: str, target: str) -> Document:
    return {"renameCollection": source, "to": target, "$db": "admin"}


def inserted_ids(reply: Document) -> list[Any]:
    return [event["documentKey"]["_id"] for event in reply["cursor"]["firstBatch"] if "documentKey" in event]


@pytest.mark.rule(45, cases=["True-old_renames1"])
@pytest.mark.parametrize("old_renames", [{0}, {1}, {2}, {0, 1}, {1, 2}, {0, 1, 2}])
@pytest.mark.parametrize("is_dropped", [False, True])
@pytest.mark.slow
def test_a_rename_by_release_0_2_does_not_open_earlier_changes(
    secured: Secured, old_renames: set[int], is_dropped: bool
) -> None:
    opened = secured.ok("browser", pipeline({"$changeStream": {}}, on=1))
    for number, (name, following) in enumerate(pairwise(["crm.a", "shop.b", "crm.b", "shop.b"])):
        secured.insert(name, {"_id": f"{name} {number}"})
        if number in old_renames:
            as_release_0_2(secured, rename(name, following))
        else:
            secured.ok("admin", rename(name, following))
    secured.insert("shop.b", {"_id": "shop.b 3"})
    if is_dropped:
        as_release_0_2(secured, {"drop": "b"})
    assert inserted_ids(secured.ok("browser", resumed(token_of(opened), 1))) == ["shop.b 1", "shop.b 3"]


def test_a_stream_ends_at_a_change_whose_name_is_not_proven(secured: Secured) -> None:
    """Only the first bucket of a sharded collection has the record of a rename."""
    secured.ok("admin", {"shardCollection": "crm.a", "key": {"_id": "hashed"}, "$db": "admin"})
    opened = secured.ok("browser", pipeline({"$changeStream": {}}, on=1))
    secured.insert("crm.a", *({"_id": number, "text": SECRET} for number in range(20)))
    as_release_0_2(secured, rename("crm.a", "shop.a"))
    reply = secured.run("browser", resumed(token_of(opened), 1))
    assert SECRET not in str(reply)
    assert reply["code"] == Code.ChangeStreamHistoryLost


@pytest.mark.parametrize(("is_sharded", "is_old"), [(False, False), (False, True), (True, False)])
@pytest.mark.parametrize("is_dropped", [False, True])
def test_a_stream_is_resumed_before_other_changes_of_its_collection(
    secured: Secured, is_sharded: bool, is_old: bool, is_dropped: bool
) -> None:
    if is_sharded:
        secured.ok("admin", {"shardCollection": "shop.people", "key": {"_id": "hashed"}, "$db": "admin"})
    opened = secured.ok("reader", WATCH)
    index = {"createIndexes": "people", "indexes": [{"key": {"a": 1}, "name": "a"}]}
    for number, command in enumerate([index, {"drop": "people"} if is_dropped else {"ping": 1}]):
        secured.insert("shop.people", *({"_id": 5 * number + one} for one in range(5)))
        if is_old:
            as_release_0_2(secured, command)
        else:
            secured.ok("admin", command)
    assert sorted(inserted_ids(secured.ok("reader", resumed(token_of(opened))))) == list(range(10))


@pytest.mark.rule(46)
def test_a_cursor_needs_the_rights_to_all_its_collections_again(secured: Secured) -> None:
    secured.insert("shop.people", {})
    secured.insert("shop.orders", {}, {})
    opened = secured.ok("browser", pipeline({"$unionWith": "orders"}) | {"cursor": {"batchSize": 1}})
    secured.grant("browser", (Right.READ, "documents.shop.people"))
    assert secured.run("browser", more(opened)).get("code") == Code.Unauthorized


def test_a_commit_needs_the_rights_of_its_writes_again(secured: Secured) -> None:
    fields = {"lsid": SESSION, "txnNumber": Int64(1), "autocommit": False}
    secured.insert("shop.people", {"_id": 1})
    secured.ok("writer", {"insert": "people", "documents": [{}], "startTransaction": True, **fields})
    secured.grant("writer", (Right.READ, "documents.shop.people"), (Right.WRITE, "documents.shop.orders"))
    assert secured.run("writer", {"commitTransaction": 1, "$db": "admin", **fields}).get("code") == Code.Unauthorized
    assert secured.documents("shop.people") == [{"_id": 1}]


@pytest.mark.parametrize("name", ["find", "update", "aggregate $out", "aggregate $lookup", "createIndexes"])
def test_a_command_ends_when_its_right_is_revoked(secured: Secured, name: str) -> None:
    secured.insert("shop.people", {"_id": 1})
    secured.memory.before = lambda _: secured.grant("database")
    version = secured.memory.version
    assert secured.run("database", EXAMPLES[name]).get("code") == Code.Unauthorized
    assert secured.memory.version == version


def random_stage(source: random.Random, depth: int = 0) -> Document:
    name = source.choice(["people", "orders"])
    target = source.choice([name, {"db": source.choice(["shop", "crm"]), "coll": name}])
    inner = [random_stage(source, depth + 1) for _ in range(source.randrange(3 - depth))]
    stages: list[Document] = [
        {"$lookup": {"from": source.choice([name, target]), "pipeline": inner, "as": "x"}},
        {"$unionWith": {"coll": name, "pipeline": inner}},
        {"$facet": {"a": inner}},
        {"$out": target},
        {"$merge": {"into": target}},
        {"$documents": [{"_id": 1}]},
        {"$collStats": {}},
        {"$indexStats": {}},
        {"$changeStream": source.choice([{}, {"allChangesForCluster": True}])},
    ]
    return source.choice(stages)


def documents_in(value: Any) -> Iterator[Document]:
    if isinstance(value, dict):
        yield value
    for one in value.values() if isinstance(value, dict) else value if isinstance(value, list) else ():
        yield from documents_in(one)


def random_frame(source: random.Random) -> bytes:
    """A command with further fields at any depth. Names can occur twice."""
    command = source.choice(list(EXAMPLES.values()))
    if source.random() < 0.4:
        stages = [random_stage(source) for _ in range(source.randint(1, 2))]
        command = pipeline(*stages, on=source.choice([1, "people"])) | {"cursor": {"batchSize": 2}}
    if source.random() < 0.1:
        command = {"explain": command}
    if source.random() < 0.2:
        command = {**command, "lsid": SESSION, "txnNumber": Int64(source.randrange(2**40))}
        command |= source.choice([{}, {"autocommit": False, "startTransaction": True}])
    command = bson.decode(bson.encode({**command, "$db": command.get("$db", source.choice(["shop", "crm"]))}))
    donors = [*documents_in(source.choice(list(EXAMPLES.values()))), *documents_in(random_stage(source))]
    fields = [{"$db": "crm"}, {"db": "crm"}, {"into": 1}, *({name: one[name]} for one in donors for name in one)]
    if source.random() < 0.3:
        source.choice(list(documents_in(command))).update(bson.decode(bson.encode(source.choice(fields))))
    extra = source.choice([{}, {}, {}, source.choice(fields), {next(iter(command)): "orders"}, {"$db": "crm"}])
    elements = bson.encode(command)[4:-1] + bson.encode(extra)[4:]
    return frame((len(elements) + 4).to_bytes(4, "little") + elements)


@pytest.mark.rule(45, cases=["none"])
@pytest.mark.slow
@pytest.mark.parametrize("user", ["", "none", "browser"])
def test_no_command_reaches_rows_beyond_the_grant(secured: Secured, user: str) -> None:
    memory, source = secured.memory, random.Random(user)
    for name in ("people", "orders"):
        secured.insert(f"shop.{name}", {"_id": 1}, {"_id": 2})
        secured.insert(f"crm.{name}", {"_id": 1, "text": SECRET})
    secured.insert(f"{SECRET}.{SECRET}", {})
    ids = [decode_name_row(None, memory.rows[name_key("shop", name)][1], 0).id for name in ("people", "orders")]
    own = (*ids, name_key("shop", ""), b"catalogue/pshop\0")
    requests: list[Any] = []
    memory.before, earlier = requests.append, len(memory.writes)
    for _ in range(1_000):
        reply = secured.loop.run_until_complete(secured.send(user, random_frame(source)))
        assert SECRET not in str(reply)
    written = {one.key for write in memory.writes[earlier:] for one in write}
    of_streams = (CATALOGUE_CHECKPOINTS, *(watch_row(one, 0).key for one in ids))  # their registrations
    assert not [key for key in written if not key.startswith(of_streams)]
    assert bool(requests) == (user == "browser")
    reads = [one for one in requests if isinstance(one, KeyRequest) and one.kind in (READ, SCAN)]
    keys = {item if one.kind == READ else item.start for one in reads for item in one.items}
    # Names and apps are listed for `listDatabases`, and are filtered.
    others = {key for key in keys if not key.startswith(own) and b"transactions/" not in key}
    assert others <= {CATALOGUE_NAMES, APPS_WITH_TENANTS}


def test_a_resume_token_has_no_key_of_another_collection(secured: Secured) -> None:
    """A shard ends a page at any change, and its position has the key of that change."""
    secured.insert("crm.people", {"_id": SECRET})
    ((key, version, _),) = [change for change in secured.memory.changes if SECRET.encode() in change[0]]
    secured.insert("shop.people", {"_id": 1})
    token = ResumeToken(encode_cursor(1, [RangePosition(b"", b"", position_after(version, key))]), b"", "shop.")
    ((_, _, position),) = decode_cursor(token.without_keys().cursor)[1]
    assert SECRET.encode() not in position
    (event,) = secured.ok("browser", resumed(token.without_keys().encode(), 1))["cursor"]["firstBatch"]
    shown = parse_token(event["_id"])
    assert (event["documentKey"], shown) == ({"_id": 1}, shown.without_keys())


@pytest.mark.parametrize(("kind", "value"), [(b"/n", b"x"), (b"/n", b"9" * 30), (b"/c", b"x")])
def test_a_malformed_row_hides_no_database(secured: Secured, kind: bytes, value: bytes) -> None:
    for name in ("crm", "shop"):
        secured.insert(f"{name}.people", {"_id": 1})
    collection = decode_name_row(None, secured.memory.rows[name_key("crm", "people")][1], 0).id
    secured.memory.write([Put(collection + kind, value)])
    listed = secured.ok("admin", {"listDatabases": 1, "$db": "admin"})["databases"]
    assert [(one["sizeOnDisk"] > 0, one["empty"]) for one in listed] == [(False, False), (True, False)]
