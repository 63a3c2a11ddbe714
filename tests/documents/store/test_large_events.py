"""The change events of documents in pieces, which a stream reads after the pieces were deleted."""

from typing import Any

import pytest

from tests.documents.store.change_streams import all_events, events, kinds, watch
from tests.documents.store.cut_memory import CutMemory
from tests.documents.store.older_pieces import write_older_pieces
from tests.documents.store.shop import USERS, Shop
from zkv.core.client.request import WATCH, KeyRequest, Request
from zkv.core.shard.changefeed.records import position_of
from zkv.documents.errors import Code, DocumentError
from zkv.documents.store.layout import limits
from zkv.documents.store.layout.keys import PIECE, SLASH
from zkv.errors import HistoryGone

IMAGES = {"changeStreamPreAndPostImages": {"enabled": True}}
DELETION = [{"q": {"_id": 1}, "limit": 1}]


@pytest.fixture
def shop(monkeypatch: pytest.MonkeyPatch) -> Shop:
    write_older_pieces(monkeypatch)
    return Shop()


def large(letter: str, **fields: Any) -> dict[str, Any]:
    return {"_id": 1, "text": letter * 1_100_000, **fields}


def update(shop: Shop, change: dict[str, Any]) -> None:
    assert shop.run(shop.client.update(USERS, [{"q": {"_id": 1}, "u": change}]))["nModified"] == 1


def pieces(shop: Shop) -> list[tuple[bytes, int]]:
    """The key and the version of each piece that was written."""
    return [(key, version) for key, version, value in shop.memory.changes if value and SLASH + PIECE in key]


def drop_changes(shop: Shop, before: int) -> None:
    """Refuse to read the changes of pieces from a lower version on, as a shard does that has dropped them."""

    def refuse(request: Request[Any]) -> None:
        is_watch = isinstance(request, KeyRequest) and request.kind == WATCH
        if is_watch and request.items[0].position < position_of(before):
            raise HistoryGone("the shard has dropped changes after the cursor")

    shop.memory.before = refuse


@pytest.mark.parametrize("option", ["updateLookup", "whenAvailable", "required"])
@pytest.mark.parametrize("is_older_form", [False, True])
def test_each_event_has_the_document_right_after_its_operation(
    monkeypatch: pytest.MonkeyPatch, option: str, is_older_form: bool
) -> None:
    shop = Shop()
    if is_older_form:
        write_older_pieces(monkeypatch)
    shop.run(shop.client.create_collection(USERS, IMAGES))
    stream = watch(shop, fullDocument=option)
    shop.insert(large("a"))
    update(shop, large("b"))
    update(shop, {"$set": {"n": 1}})
    update(shop, {"$set": {"text": large("c")["text"]}})
    shop.run(shop.client.delete(USERS, DELETION))
    found = all_events(shop, stream)
    assert [kind for kind, _ in kinds(found)] == ["insert", "replace", "update", "update", "delete"]
    states = [large("a"), large("b"), large("b", n=1), large("c", n=1), None]
    assert [one.get("fullDocument") == state for one, state in zip(found, states, strict=True)] == [True] * 5
    assert found[3]["updateDescription"]["updatedFields"] == {"text": large("c")["text"]}


def test_a_stream_that_resumes_behind_the_pieces_has_the_document_of_a_dropped_collection(shop: Shop) -> None:
    shop.insert({"_id": 0})
    stream = watch(shop)
    shop.insert({"_id": 2}, large("a"))
    token = events(shop, stream, 1)[0]["_id"]
    shop.run(shop.client.drop_collection(USERS))
    assert events(shop, watch(shop, resumeAfter=token))[0]["fullDocument"] == large("a")


def test_pieces_are_found_in_the_other_shards_of_a_bucket(shop: Shop) -> None:
    shop.memory = CutMemory()
    shop.memory.wait = shop.wait
    shop.insert({"_id": 0})
    shop.run(shop.client.shard_collection(USERS, {"_id": 1}))
    stream = watch(shop)
    shop.insert(large("a"))
    shop.run(shop.client.delete(USERS, DELETION))
    shop.insert(*({"_id": number} for number in range(2, 90)))
    shop.memory.cuts = [key for key, _ in pieces(shop)]
    assert all_events(shop, stream)[0]["fullDocument"] == large("a")


@pytest.mark.parametrize("is_cut", [False, True])
def test_each_state_within_a_transaction_has_its_event_while_the_shard_keeps_it(is_cut: bool) -> None:
    shop = Shop()
    shop.memory = CutMemory()
    shop.memory.wait = shop.wait
    shop.insert({"_id": 0})
    if is_cut:
        shop.run(shop.client.shard_collection(USERS, {"_id": 1}))
    stream, late = watch(shop, fullDocument="updateLookup"), watch(shop)
    transaction = shop.client.begin_transaction()
    store, changes = transaction.store, [{"$set": {"n": 1}}, {"n": 2}, large("b")]
    for steps in (
        store.insert(USERS, [large("a")]),
        store.update(USERS, [{"q": {"_id": 1}, "u": change} for change in changes]),
        store.delete(USERS, DELETION),
        store.insert(USERS, [large("c"), large("d", _id=2)]),
    ):
        shop.run(transaction.within(steps))
    shop.run(transaction.commit())
    states = [large("a"), large("a", n=1), {"_id": 1, "n": 2}, large("b"), None, large("c"), large("d", _id=2)]
    found = all_events(shop, stream)
    assert [one.get("fullDocument") == state for one, state in zip(found, states, strict=True)] == [True] * 7
    shop.memory.pieces.clear()
    with pytest.raises(DocumentError) as ended:
        events(shop, late)
    assert ended.value.code == Code.ChangeStreamHistoryLost


@pytest.mark.parametrize("others", [0, 1, 70])
def test_the_oldest_kept_change_can_be_the_first_piece(
    shop: Shop, monkeypatch: pytest.MonkeyPatch, others: int
) -> None:
    monkeypatch.setattr(limits, "ROW_BYTES", 10_000)
    shop.insert({"_id": 0}, *({"_id": -1 - number} for number in range(others)))
    stream = watch(shop)
    shop.insert(large("a"))
    shop.run(shop.client.delete(USERS, DELETION))
    drop_changes(shop, pieces(shop)[0][1])
    assert events(shop, stream)[0]["fullDocument"] == large("a")


@pytest.mark.parametrize(
    ("change", "option", "code"),
    [
        (large("b"), "default", Code.ChangeStreamHistoryLost),
        (large("b"), "updateLookup", Code.ChangeStreamHistoryLost),
        ({"$set": {"text": large("b")["text"]}}, "default", Code.ChangeStreamHistoryLost),
        ({"$set": {"n": 1}}, "required", Code.NoMatchingDocument),
    ],
    ids=["replace", "replace with lookup", "large update", "required image"],
)
def test_without_the_pieces_a_stream_ends_after_the_earlier_events(
    shop: Shop, change: dict[str, Any], option: str, code: int
) -> None:
    shop.run(shop.client.create_collection(USERS, IMAGES))
    shop.insert(large("a"))
    stream = watch(shop, fullDocument=option)
    shop.insert({"_id": 2})
    earlier = events(shop, stream) if option == "required" else []  # a missing image ends the whole batch
    update(shop, change)
    drop_changes(shop, pieces(shop)[-1][1])
    update(shop, {"small": True})
    assert kinds(earlier or events(shop, stream)) == [("insert", 2)]
    with pytest.raises(DocumentError, match=r"above 960 KiB.*open a new change stream") as ended:
        events(shop, stream)
    assert ended.value.code == code


@pytest.mark.parametrize(("option", "expected"), [("updateLookup", {"_id": 1, "n": 2}), ("whenAvailable", None)])
def test_without_the_pieces_an_update_has_the_present_document_or_no_image(
    shop: Shop, option: str, expected: object
) -> None:
    shop.run(shop.client.create_collection(USERS, IMAGES))
    shop.insert(large("a"))
    stream = watch(shop, fullDocument=option)
    update(shop, {"$set": {"n": 1}})
    drop_changes(shop, pieces(shop)[-1][1])
    update(shop, {"n": 2})
    first = events(shop, stream)[0]
    assert (first["updateDescription"]["updatedFields"], first["fullDocument"]) == ({"n": 1}, expected)
