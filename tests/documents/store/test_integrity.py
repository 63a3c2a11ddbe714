"""`validate` finds each kind of damage, and reports none because of concurrent writes."""

from collections.abc import Callable

import bson
import pytest

from tests.documents.store.older_pieces import write_older_pieces
from tests.documents.store.shop import USERS, Shop
from zkv.core.client.transactions.snapshot_requests import DirectRequest, SnapshotRequest
from zkv.documents.errors import Code, DocumentError
from zkv.documents.store.layout import limits
from zkv.documents.store.layout.keys import COUNT, DOCUMENT, ENTRY, PIECE, UNIQUE_ENTRY, kind_of

pytestmark = pytest.mark.rule(63)

INDEXES = [
    {"key": {"mail": 1}, "name": "mail", "unique": True},
    {"key": {"tags": 1, "age": -1}, "name": "tags"},
    {"key": {"age": 1}, "name": "age", "partialFilterExpression": {"age": {"$gte": 10}}},
]


@pytest.fixture
def shop(monkeypatch: pytest.MonkeyPatch) -> Shop:
    monkeypatch.setattr(limits, "PAGE_ROWS", 7)
    monkeypatch.setattr(limits, "ROW_BYTES", 1_000)
    shop = Shop()
    write_older_pieces(monkeypatch)  # only these pieces can be damaged one by one
    shop.run(shop.client.create_indexes(USERS, INDEXES))
    shop.insert(*[{"_id": age, "mail": f"m{age}", "age": age, "tags": ["a", "b"]} for age in range(20)])
    shop.insert({"_id": 20, "text": "x" * 3_500, "mail": "large", "age": 20})
    return shop


def validate(shop: Shop) -> dict:
    return shop.run(shop.new_client().validate(USERS))


def rows(shop: Shop, kind: bytes) -> list[bytes]:
    return [key for key in shop.memory.keys if not key.startswith(b"catalogue/") and kind_of(key) == kind]


def change_first_document(shop: Shop, **fields: object) -> None:
    key = rows(shop, DOCUMENT)[0]
    shop.memory.store(key, (1, bson.encode(bson.decode(shop.memory.rows[key][1]) | fields)))


def test_a_whole_collection_is_valid(shop: Shop) -> None:
    report = validate(shop)
    assert (report["valid"], report["errors"], report["nrecords"]) == (True, [], 21)
    assert report["keysPerIndex"] == {"_id_": 21, "mail": 21, "tags": 41, "age": 11}
    assert not shop.memory.snapshots


def test_a_missing_collection_is_an_error() -> None:
    with pytest.raises(DocumentError) as raised:
        validate(Shop())
    assert raised.value.code == Code.NamespaceNotFound


@pytest.mark.parametrize(
    ("damage", "error", "missing", "extra"),
    [
        (lambda shop: shop.memory.store(rows(shop, ENTRY)[0], None), "index tags differs", 1, 0),
        (lambda shop: shop.memory.store(rows(shop, ENTRY)[-1] + b"x", (1, b"\0\1")), "index age differs", 0, 1),
        (lambda shop: shop.memory.store(rows(shop, UNIQUE_ENTRY)[0], (1, b"other")), "index mail differs", 1, 1),
        (lambda shop: shop.memory.store(rows(shop, COUNT)[0], (1, b"22")), "stored count is 22", 0, 0),
        (lambda shop: shop.memory.store(rows(shop, DOCUMENT)[0], None), "there are 20 documents", 0, 3),
        (lambda shop: shop.memory.store(rows(shop, DOCUMENT)[0], (1, b"no BSON")), "1 documents are not", 0, 3),
        (lambda shop: shop.memory.store(rows(shop, PIECE)[1], None), "1 documents are not", 0, 3),
        (lambda shop: change_first_document(shop, _id=99), "1 documents are not", 0, 3),
        (lambda shop: change_first_document(shop, mail="m1"), "index mail is unique, but several", 1, 1),
        (lambda shop: change_first_document(shop, mail=["m0", "n"]), "index mail is not marked as multikey", 1, 0),
    ],
)
def test_damage_is_reported(shop: Shop, damage: Callable[[Shop], None], error: str, missing: int, extra: int) -> None:
    damage(shop)
    report = validate(shop)
    assert not report["valid"]
    assert error in " ".join(report["errors"])
    assert (len(report["missingIndexEntries"]), len(report["extraIndexEntries"])) == (missing, extra)


def test_only_some_of_many_differences_are_kept(shop: Shop, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "VALIDATION_ENTRIES", 3)
    for key in rows(shop, ENTRY):
        shop.memory.store(key, None)
    report = validate(shop)
    assert [name for name, one in report["indexDetails"].items() if not one["valid"]] == ["tags", "age"]
    assert 3 <= len(report["missingIndexEntries"]) < 6


def test_concurrent_changes_and_a_lost_snapshot_give_no_false_report(shop: Shop) -> None:
    seen: list[type] = []

    def interfere(request: object) -> None:
        if not isinstance(request, DirectRequest | SnapshotRequest):
            return
        seen.append(type(request))
        if len(seen) == 1:
            shop.run(shop.client.drop_indexes(USERS, "age"))
        if len(seen) == 3:
            shop.memory.snapshots.clear()
        shop.run(shop.client.update(USERS, [{"q": {}, "u": {"$inc": {"age": 1}}, "multi": True}]))

    shop.memory.before = interfere
    report = validate(shop)
    assert (report["errors"], list(report["keysPerIndex"])) == ([], ["_id_", "mail", "tags"])
    assert seen.count(SnapshotRequest) == 3
