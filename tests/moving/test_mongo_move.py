"""An import ends with the exact documents of its source, whatever is written and wherever it is killed."""

from contextlib import suppress
from random import Random

import bson
import pytest

from tests.documents.store.shop import USERS
from tests.moving.model import Importer, Model
from zkv.documents.collation import Collation
from zkv.documents.errors import Code
from zkv.documents.store.layout.bson_codec import enclosed
from zkv.documents.store.layout.collection import Namespace
from zkv.errors import HistoryGone, NotPossible
from zkv.moving.mongo import mongo_move
from zkv.moving.mongo.source import definition_of
from zkv.moving.mongo.target import SHARED_ID
from zkv.moving.move import Report


class Killed(BaseException):
    pass


def with_users(count: int = 5) -> Importer:
    importer = Importer()
    importer.source.create("users")
    importer.source.index("users", "seat", unique=True)
    for number in range(count):
        importer.source.put("users", {"_id": number, "seat": number})
    return importer


def write(source: Model, random: Random) -> None:
    """One write that keeps the seats unique."""
    name, other, choice = random.choice(["users", "users", "b", "c"]), random.choice(["users", "b"]), random.random()
    if name not in source.collections:
        source.create(name)
    elif choice < 0.75:
        taken = {bson.decode(one)["seat"] for one in source.collections[name].documents.values()}
        source.put(name, {"_id": random.randrange(12), "seat": random.choice(sorted(set(range(13)) - taken))})
    elif choice < 0.85:
        source.delete(name, random.randrange(12))
    elif choice < 0.91:
        source.index(name, "seat", unique=random.random() < 0.7)
    elif choice < 0.93:
        source.alter(name).indexes.clear()
    elif choice < 0.95:
        source.alter(name).options = random.choice([{}, {"validator": {"x": 1}}, {"validationLevel": "off"}])
    elif choice < 0.99:
        for old, new in [(name, "t"), (other, name), ("t", other)]:
            if old in source.collections:
                source.move(old, new)
    else:
        source.move(name, None)


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(8))
def test_import_under_writes_and_kills_ends_equal(seed: int, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(mongo_move, "REFUSED_MAX", 1 if seed % 2 else 100)
    importer, random = with_users(12), Random(seed)
    source = importer.source

    def kill(_: object) -> None:
        if random.random() < 0.004:
            raise Killed

    def write_some() -> None:
        for _ in range(random.randrange(4) if len(source.events) < 250 else 0):
            write(source, random)

    source.before, importer.shop.memory.before = write_some, kill
    importer.is_stopped = lambda: len(source.events) >= 250
    while not importer.is_stopped():
        with suppress(Killed):
            importer.run(follows=True)
    importer.shop.memory.before = lambda request: None
    calls = iter(range(10**6))
    importer.is_stopped = lambda: next(calls) > 300
    report = importer.run(follows=True, verifies=True)
    assert (report.is_complete, report.differences) == (True, [])
    assert importer.stored() == importer.expected()


def test_documents_keep_their_bytes_in_the_copy_and_in_changes() -> None:
    importer = Importer()
    importer.source.create("odd", validator={"required": True})
    odd = b"\x0es\0\2\0\0\0x\0\x06u\0\x11t\0" + bytes(8) + b"\x0an\0\x08n\0\1"
    importer.source.put("odd", enclosed(b"\x10_id\0\1\0\0\0" + odd))
    for number in (2, 3):
        importer.source.put("odd", {"_id": number})
    assert importer.run().is_complete
    importer.source.put("odd", enclosed(b"\x10_id\0\2\0\0\0" + odd))
    importer.source.delete("odd", 3)
    importer.source.put("odd", {"_id": 3.0, "$odd": 1})
    importer.is_stopped = lambda: any(line.startswith("caught up") for line in importer.lines)
    assert importer.run(follows=True).is_complete
    assert importer.stored() == importer.expected()


def test_unsupported_parts_are_listed_before_anything_is_written() -> None:
    importer = with_users()
    importer.source.create("system.js")
    importer.source.create("events", encryptedFields={"fields": []}, validator={"a": 1})
    importer.source.alter("users").indexes["odd"] = {"key": {"a": "unknown"}, "name": "odd"}
    with pytest.raises(NotPossible, match="--skip-unsupported"):
        importer.run()
    assert [line.split(": ")[1:3] for line in importer.lines] == [
        ["shop.users", "the index odd"],
        ["shop.system.js", "a system collection is not imported"],
        ["shop.events", "the option encryptedFields"],
    ]
    assert (importer.shop.run(importer.shop.client.list_databases()), importer.rows) == ([], {})
    report = importer.run(skips_unsupported=True)
    assert (report.is_complete, report.copied, len(report.unsupported)) == (True, 5, 3)
    assert importer.run(verifies=True, skips_unsupported=True).different == 0
    assert importer.run(verifies=True).different == 3


def test_existing_data_is_overwritten_only_on_request() -> None:
    importer = with_users()
    importer.shop.insert({"_id": "mine"})
    with pytest.raises(NotPossible, match="--replace"):
        importer.run()
    assert importer.run(replaces=True, is_dry_run=True).existing == ["shop.users"]
    assert importer.shop.find() == [{"_id": "mine"}]
    assert importer.run(replaces=True).is_complete
    assert importer.stored() == importer.expected()
    with pytest.raises(NotPossible, match="already imported"):
        importer.run()


def test_new_collection_of_the_source_overwrites_nothing() -> None:
    importer = with_users()
    importer.shop.run(importer.shop.client.insert(Namespace("shop", "own"), [{"_id": 1}]))
    importer.source.before = lambda: (
        importer.source.move("users", "own") if importer.rows and "users" in importer.source.collections else None
    )
    with pytest.raises(NotPossible, match="--replace") as refused:
        importer.run(follows=True)
    assert refused.value.effect == "unknown"
    assert importer.stored()["own"] == {bson.encode({"_id": 1})}


def test_lost_position_is_an_error_until_the_user_starts_again() -> None:
    importer = with_users()
    importer.is_stopped = lambda: bool(importer.stored().get("users"))
    assert not importer.run().is_complete
    importer.source.delete("users", 0)
    importer.source.oldest, importer.is_stopped = len(importer.source.events), lambda: False
    with pytest.raises(HistoryGone):
        importer.run()
    assert importer.run(replaces=True).is_complete
    assert importer.stored() == importer.expected()


def test_refused_document_is_reported() -> None:
    importer = with_users()
    importer.source.put("users", {"_id": "x" * 3_000, "seat": 9})
    report = importer.run()
    assert not report.is_complete
    assert ["the _id is too long" in line for line in report.refused] == [True]


def test_verify_names_each_kind_of_difference() -> None:
    importer = with_users()
    importer.run()
    source, shop = importer.source, importer.shop
    source.put("users", {"_id": 0, "seat": 0.0})
    source.put("users", {"_id": 7, "seat": 7})
    source.delete("users", 1)
    source.index("users", "seat")
    source.alter("users").options["validator"] = {"a": 1}
    source.create("new")
    shop.run(shop.client.create_indexes(USERS, [{"key": {"a": 1}}]))
    shop.run(shop.client.create_collection(Namespace("shop", "own")))
    assert importer.run(verifies=True).differences == [
        "shop.users: the option validator differs",
        "shop.users: the index seat differs",
        "shop.users: the index a_1 is only in zkv",
        "shop.users, _id 0: differs",
        "shop.users, _id 7: only in the source",
        "shop.users, _id 1: only in zkv",
        "shop.new: only in the source",
        "shop.own: only in zkv",
    ]


@pytest.mark.rule(62)
def test_document_that_meets_an_outdated_one_in_a_unique_index_is_read_again() -> None:
    importer = with_users(12)
    importer.run()
    source = importer.source
    for number in range(12):  # the last one still has the seat in zkv when the first one arrives
        source.put("users", {"_id": number, "seat": number + 20 if number else 11})
    importer.is_stopped = lambda: any(line.startswith("caught up") for line in importer.lines)
    assert importer.run(follows=True).is_complete
    assert importer.stored() == importer.expected()


def follow(importer: Importer) -> Report:
    importer.lines.clear()
    importer.is_stopped = lambda: any(line.startswith("caught up") for line in importer.lines)
    return importer.run(follows=True, verifies=True)


@pytest.mark.parametrize(
    "writes",
    [
        "-3 +5",  # the delete makes room for the insert
        "-1 +1",  # the document is the newest one then
        "+9 -1 +8 -2 +7 -3",  # not in the order of `_id`
        "-1 -2 +9 +8 -3 -4 +7 +6",
        "-2 +2 +5 -1 +6 -3",
    ],
)
def test_capped_collection_keeps_its_documents_and_their_order(writes: str) -> None:
    importer = Importer()
    source = importer.source
    source.create("log", capped=True, size=4_096, max=4)
    for number in range(1, 5):
        source.put("log", {"_id": number})
    importer.run()
    for number in map(int, writes.split()):
        source.put("log", {"_id": number}) if number > 0 else source.delete("log", -number)
    report = follow(importer)
    assert (report.is_complete, report.differences) == (True, [])


def test_documents_of_two_shards_with_one_id_are_reported() -> None:
    importer = with_users()
    importer.source.twins.append(bson.encode({"_id": 1, "seat": 20}))
    report = importer.run()
    assert (report.is_complete, report.refused) == (False, [f"shop.users, _id 1: {SHARED_ID}"])
    importer.shop.insert({"_id": 1, "seat": 20})
    assert importer.run(verifies=True).differences == [f"shop.users, _id 1: {SHARED_ID}"]


def test_change_of_options_that_was_not_stored_is_undone(monkeypatch: pytest.MonkeyPatch) -> None:
    importer = with_users()
    importer.run()
    importer.source.alter("users").options = {"validator": {"a": 1}}

    def save(name: bytes, value: bytes | None) -> None:
        if any(one["options"] for one in importer.shop.run(importer.shop.new_client().list_collections("shop"))):
            raise Killed
        Importer.save(importer, name, value)

    with monkeypatch.context() as patch, pytest.raises(Killed):  # noqa: PT012
        patch.setattr(importer, "save", save)
        follow(importer)
    importer.source.alter("users").options = {}
    assert follow(importer).differences == []


@pytest.mark.parametrize("other", [{"a": True}, {"b": {"y": 1, "x": 1}}])
def test_verify_compares_filters_exactly(other: dict) -> None:
    importer, validator = with_users(), {"a": 1, "b": {"x": 1, "y": 1}}
    importer.source.alter("users").options = {"validator": validator}
    importer.run()
    importer.source.alter("users").options = {"validator": validator | other}
    assert importer.run(verifies=True).differences == ["shop.users: the option validator differs"]


def test_collations_of_another_version_of_icu_are_imported() -> None:
    importer, collation = Importer(), {"locale": "en", "strength": 2, "version": "78.3"}
    index = {"v": 2, "key": {"name": 1}, "name": "name", "unique": True, "collation": collation}
    listed = definition_of("shop", {"name": "users", "options": {"collation": collation}}, [index])
    importer.source.create("users", **listed.options)
    importer.source.alter("users").indexes.update(listed.indexes)
    for number, name in enumerate(["Th\u1ee7y", "Th\u1ee5y"]):
        importer.source.put("users", {"_id": number, "name": name})
    importer.run()
    assert importer.stored() == importer.expected()
    assert importer.shop.insert({"name": "TH\u1ee6Y"})["writeErrors"][0]["code"] == Code.DuplicateKey


def test_verify_ignores_an_option_of_a_collation_that_has_no_effect() -> None:
    importer, collation = Importer(), Collation().document("en") | {"maxVariable": "space"}
    importer.source.create(
        "users", **definition_of("shop", {"name": "users", "options": {"collation": collation}}, []).options
    )
    importer.run()
    assert importer.run(verifies=True).differences == []
