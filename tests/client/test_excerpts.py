"""`with_excerpts` shows where a search has matched, in the characters of the result."""

import random
import unicodedata
from enum import Enum
from typing import Any

import pytest
from pydantic import BaseModel, Field, HttpUrl, RootModel, SecretStr

import zkv
from tests.client.models.memory_database import database
from tests.documents.search.scripts import FORMS, drawn_text
from tests.documents.store.shop import Shop
from zkv.documents.search.excerpts import Excerpts
from zkv.documents.search.typed import TypedText

FILLER = "lorem ipsum dolor sit amet " * 4


def shown(pieces: list[zkv.ExcerptPiece]) -> str:
    return "".join(f"[{piece.text}]" if piece.is_match else piece.text for piece in pieces)


def excerpt(typed: str, texts: list[str], length: int) -> list[zkv.ExcerptPiece]:
    return Excerpts(TypedText(typed, "english"), length).of(texts, "english")


@pytest.mark.parametrize(
    ("typed", "texts", "expected"),
    [
        ("invoices not ref", ["<b>Invoice</b> not refunded"], "<b>[Invoice]</b> [not] [refunded]"),
        ("file cafe", ["🔥\ufb01le Cafe\u0301!"], "🔥[\ufb01le] [Cafe\u0301]!"),
        ("email", ["An e-mail"], "An [e-mail]"),
        ("state", ["state-of-the-art"], "[state]-of-the-art"),
        ("東京都 天", ["東京と東京都の天気"], "東京と[東京都]の[天]気"),
        ("サーバー", ["新ｻｰﾊﾞｰです"], "新[ｻｰﾊﾞｰ]です"),
        ("late tea", [f"tea {FILLER}late green tea {FILLER}"], "…amet [late] green [tea] lorem ipsum dolor…"),
        ("late tea", ["tea", "", "late tea", "tea, late"], "[late] [tea]"),
        ("tea", [f"{FILLER}tea"], "…sit amet lorem ipsum dolor sit amet [tea]"),
        ("tea", [FILLER], "lorem ipsum dolor sit amet lorem ipsum…"),
        ("x", ["x" * 50], f"[{'x' * 40}]…"),
        ("tea", [""], ""),
    ],
)
def test_an_excerpt_marks_the_best_passage(typed: str, texts: list[str], expected: str) -> None:
    assert shown(excerpt(typed, texts, 40)) == expected


def test_an_excerpt_is_a_part_of_its_text_with_a_match() -> None:
    rng = random.Random(0)
    for _ in range(300):
        (text, words), length = drawn_text(rng), rng.choice((1, 5, 20, 100))
        text = unicodedata.normalize(rng.choice(FORMS), text)
        pieces = excerpt(rng.choice(words), [text], length)
        whole = "".join(piece.text for piece in pieces).strip("…")
        assert whole == text if len(text) <= length else whole in text and len(whole) <= length
        assert any(piece.is_match for piece in pieces), (text, pieces)


def test_dicts_have_excerpts_of_what_they_show_in_their_language() -> None:
    notes = database(Shop()).notes
    notes.create_index([("title", "text"), ("replies.text", "text")], default_language="german")
    replies = [{"text": 7}, {"text": "Kein Haus"}, {}]
    notes.insert_one({"_id": 1, "title": "Alte Häuser", "replies": replies})
    [(_, found)] = notes.search("hauses").with_excerpts("title", "replies.text", "absent")
    assert list(map(shown, found.values())) == ["Alte [Häuser]", "Kein [Haus]", ""]
    search = notes.search("hauses", {}, {"replies": 0}).with_scores().with_excerpts("replies.text")
    assert search.page(5).items == [(({"_id": 1, "title": "Alte Häuser"}, 1.75), {"replies.text": []})]
    assert search.count() == 1


class Reply(BaseModel):
    text: str = Field(alias="t")


class Ticket(BaseModel):
    subject: str = Field(alias="s")
    replies: list[Reply] = []
    note: str | None = None


def test_models_have_excerpts_by_their_own_names() -> None:
    tickets = database(Shop()).collection("tickets", Ticket, indexes=[zkv.Index([("subject", "text")])])
    ticket = Ticket(s="Late invoice", replies=[Reply(t="Hello"), Reply(t="Which invoice?")])
    tickets.insert_one(ticket)
    [((result, found), score)] = tickets.search("inv").with_excerpts("subject", "replies.text", "note").with_scores()
    assert (result, score, list(map(shown, found.values()))) == (
        ticket,
        0.75,
        ["Late [invoice]", "Which [invoice]?", ""],
    )
    for name in "subjet", "s":
        with pytest.raises(zkv.CodecError, match="field of an excerpt"):
            tickets.search("inv").with_excerpts(name)


class Topic(Enum):
    BILLING = "late invoices"


class Link(BaseModel):
    url: HttpUrl
    topic: Topic
    key: SecretStr
    tags: RootModel[list[str]] = RootModel[list[str]](["invoiced"])


def test_a_value_that_is_stored_as_text_has_an_excerpt_unless_it_is_secret() -> None:
    links = database(Shop()).collection("links", Link, indexes=[zkv.Index([("$**", "text")])])
    links.insert_one(Link(url=HttpUrl("https://example.org/invoice"), topic=Topic.BILLING, key=SecretStr("invoice 7")))
    [(_, found)] = links.search("invoice").with_excerpts("url", "topic", "key", "tags")
    assert list(map(shown, found.values())) == ["https://example.org/[invoice]", "late [invoices]", "", "[invoiced]"]


@pytest.mark.parametrize(("fields", "length"), [((), 9), ((["subject"],), 9), (("subject",), 0), (("subject",), 1.5)])
def test_invalid_arguments_are_refused(fields: Any, length: Any) -> None:
    with pytest.raises(zkv.DocumentError, match="excerpt"):
        database(Shop()).notes.search("inv").with_excerpts(*fields, length=length)
