"""No text holds the process while its key is computed. An index that has one that ICU now refuses stays usable."""

from datetime import datetime
from typing import Any

import pytest

from tests.documents.store.shop import USERS, Shop
from tests.documents.store.stepping import checked_content, keep_house
from zkv.documents import limits
from zkv.documents.collation import approximate_keys, icu, parse_collation
from zkv.documents.collation.icu_limits import CostlyText, require_bounded
from zkv.documents.errors import Code

POLISH = {"locale": "pl", "normalization": True}
LONG = "a" * 2_000


@pytest.fixture(autouse=True)
def _small_limit(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "ICU_CHARACTERS_MAX", 1_500)


@pytest.mark.parametrize(
    "text",
    [
        LONG,
        "\ufdfa" * 300,
        "a" + "\u0301\u0323" * 200,
        "\u0f73" * 300,
        "a" + "\U00010efd" * 300,
        ("a" + "\u0301" * 50) * 9,
    ],
    ids=["long", "expanding", "accents", "decomposing", "new accents", "several letters"],
)
def test_costly_text_is_refused(text: str) -> None:
    with pytest.raises(CostlyText, match="ICU_CHARACTERS_MAX"):
        require_bounded(text)


@pytest.mark.parametrize("unit", ["a", "\u4e2d", "\U0001f600", "a\u0301\u0323"])
def test_usual_text_is_accepted_up_to_the_limit(unit: str) -> None:
    text = unit * (limits.ICU_CHARACTERS_MAX // len(unit))
    require_bounded(text)
    with pytest.raises(CostlyText):
        require_bounded(text + unit)


def test_indexed_text_of_an_earlier_release_stays_usable(monkeypatch: pytest.MonkeyPatch) -> None:
    def codes(change: dict[str, Any]) -> list[int]:
        reply = shop.run(shop.client.update(USERS, [{"q": {"_id": 1}, "u": change}]))
        return [error["code"] for error in reply.get("writeErrors", ())]

    pytest.importorskip("icu")
    shop = Shop()
    shop.run(shop.client.create_indexes(USERS, [{"key": {"text": 1, "n": 1}, "collation": POLISH}]))
    with monkeypatch.context() as earlier:
        earlier.setattr(limits, "ICU_CHARACTERS_MAX", 10_000)
        shop.insert({"_id": 1, "text": LONG, "n": 1, "other": LONG + "b"})
    assert shop.insert({"_id": 2, "text": LONG})["writeErrors"][0]["code"] == Code.ExceededMemoryLimit
    assert codes({"$rename": {"other": "text"}}) == [Code.ExceededMemoryLimit]
    assert codes({"$inc": {"n": 1}}) == []
    assert [(document["text"], document["n"]) for document in shop.find()] == [(LONG, 2)]
    assert shop.run(shop.client.delete(USERS, [{"q": {"_id": 1}, "limit": 1}])) == {"n": 1}
    assert checked_content(shop)["users"][0] == ["text_1_n_1"]


def shop_of_earlier_release(index: dict[str, Any], *documents: dict[str, Any]) -> Shop:
    pytest.importorskip("icu")
    shop = Shop()
    with pytest.MonkeyPatch.context() as earlier:
        earlier.setattr(limits, "ICU_CHARACTERS_MAX", 10_000)
        shop.run(shop.client.create_indexes(USERS, [index | {"collation": POLISH}]))
        assert shop.insert(*documents) == {"n": len(documents)}
    return shop


def test_index_with_such_a_text_is_rebuilt_for_a_newer_icu(monkeypatch: pytest.MonkeyPatch) -> None:
    shop = shop_of_earlier_release({"key": {"text": 1}}, {"_id": 1, "text": LONG})
    monkeypatch.setattr(icu, "version", lambda: "999.1")
    keep_house(shop)
    assert shop.insert({"_id": 2, "text": "short"}) == {"n": 1}
    assert shop.insert({"_id": 3, "text": LONG})["writeErrors"][0]["code"] == Code.ExceededMemoryLimit
    assert checked_content(shop)["users"][0] == ["text_1"]


def test_duplicate_with_such_a_text_is_reported_as_one() -> None:
    documents = [{"_id": number, "text": LONG, "n": number} for number in (1, 2)]
    shop = shop_of_earlier_release({"key": {"text": 1, "n": 1}, "unique": True}, *documents)
    reply = shop.run(shop.client.update(USERS, [{"q": {"_id": 1}, "u": {"$inc": {"n": 1}}}]))
    assert [error["code"] for error in reply["writeErrors"]] == [Code.DuplicateKey]


def test_such_a_text_does_not_stop_the_expiry() -> None:
    index = {"key": {"at": 1}, "expireAfterSeconds": 1, "partialFilterExpression": {"text": {"$gt": "a"}}}
    texts = [LONG, "short", "a"]
    documents = [{"_id": place, "text": text, "at": datetime(2000, 1, 1)} for place, text in enumerate(texts)]
    shop = shop_of_earlier_release(index, *documents)
    shop.run(shop.client.expire())
    assert shop.find() == documents[2:]


def test_new_index_ends_at_such_a_text() -> None:
    shop = shop_of_earlier_release({"key": {"text": 1}}, {"_id": 1, "text": LONG})
    with pytest.raises(CostlyText):
        shop.run(shop.client.create_indexes(USERS, [{"key": {"text": -1}, "collation": POLISH}]))
    assert shop.run(shop.client.validate(USERS))["valid"]
    shop.run(shop.client.drop_indexes(USERS, "text_1"))
    keep_house(shop)
    assert checked_content(shop)["users"] == ([], [{"_id": 1, "text": LONG}])


@pytest.mark.parametrize("options", [{"locale": "es"}, {"locale": "en", "numericOrdering": True}])
def test_approximate_key_is_the_same_in_pieces(monkeypatch: pytest.MonkeyPatch, options: dict[str, Any]) -> None:
    text, collation = "A\u00f1o 0012, Stra\u00dfe 9a10 \u039f\u03a3 " * 5 + "123456", parse_collation(options)
    assert collation is not None
    whole = approximate_keys.approximate_key(text, collation)
    for size in range(1, 8):
        monkeypatch.setattr(approximate_keys, "PIECE_CHARACTERS", size)
        assert approximate_keys.approximate_key(text, collation) == whole
