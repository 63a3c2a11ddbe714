"""No text holds the process while its key is computed. An index that has one that ICU now refuses stays usable."""

from typing import Any

import pytest

from tests.documents.store.shop import USERS, Shop
from tests.documents.store.stepping import checked_content
from zkv.documents import limits
from zkv.documents.collation import keys, parse_collation
from zkv.documents.collation.icu_effort import CostlyText, require_bounded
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


@pytest.mark.parametrize("options", [{"locale": "es"}, {"locale": "en", "numericOrdering": True}])
def test_built_in_key_is_the_same_in_pieces(monkeypatch: pytest.MonkeyPatch, options: dict[str, Any]) -> None:
    text, collation = "A\u00f1o 0012, Stra\u00dfe 9a10 \u039f\u03a3 " * 5 + "123456", parse_collation(options)
    assert collation is not None
    whole = keys.collation_key(text, collation)
    for size in range(1, 8):
        monkeypatch.setattr(keys, "PIECE_CHARACTERS", size)
        assert keys.collation_key(text, collation) == whole
