"""`search` of a collection: what a typed text finds, the cursor, and its errors."""

import asyncio
from dataclasses import dataclass
from decimal import Decimal
from typing import Any, Literal
from uuid import UUID

import pytest
from bson.binary import STANDARD
from bson.codec_options import CodecOptions
from pydantic import BaseModel, ConfigDict, Field

import zkv
from tests.client.models.memory_database import database
from tests.documents.store.shop import Shop
from zkv.documents.limits import SEARCH_CHARACTERS_MAX

BY_SUBJECT = zkv.Index([("subject", "text")])
SUBJECTS = [
    *("Refund for order 1042", "Invoice refused", "Shipping an anvil", "André Müller, Café Zürich", "Andre Smith"),
    *(
        "Mail from ada.lovelace@example.org",
        "Заказ не пришёл",
        "Ελληνικά γράμματα",
        "請求書 の 再発行",
        "C++ costs $5.50",
    ),
]


@dataclass
class Ticket:
    id: int
    subject: str
    state: str = "open"


def tickets_of(*subjects: str) -> Any:
    tickets = database(Shop()).collection("tickets", Ticket, indexes=[BY_SUBJECT])
    tickets.insert_many(Ticket(id, subject) for id, subject in enumerate(subjects))
    return tickets


def ids(found: Any) -> list[int]:
    return [one["_id"] if isinstance(one, dict) else one.id for one in found]


@pytest.fixture(scope="module")
def mixed() -> Any:
    return tickets_of(*SUBJECTS)


@pytest.mark.parametrize(
    ("texts", "expected"),
    [
        (["", "   ", "?!", '""', "-", "*", ".*", "\x00", "\ud800", "🙂", "the of", "the "], []),  # no word to find
        (["refu", "REFU", " refu ", "?refu", "\ud800refu"], [0, 1]),
        (["refu?", "the refu", "refund of "], []),  # a sign ends a word, and no word is dropped
        (["invoice refu", "refused invoices", "Invoice, refused!", "invoice invoice"], [1]),
        (["-invoice", '"invoice', 'refused -"invoice"', "$invoice", "(invoice", "invoice\\", "invoice*"], [1]),
        (
            ["invoice order", "invoice OR order", "refu invoice", "nvoice", "invoice fo"],
            [],
        ),  # only the last word is a prefix
        (["shipp", "shippin", "ships", "shipping an", "anvil shipped"], [2]),
        (["refund f", "refund fo", "refund for", "refund for ", "refund for o", "refund for order"], [0]),
        (["1042", "104", "#1042", "order 10"], [0]),
        (["cafe", "CAFÉ", "cafe\u0301", "zuri", "muller zürich", "cafe andré m", "andre muller"], [3]),
        (["andre smith", "andré smith"], [4]),
        (["and", "andre", "André"], [3, 4]),
        (["an"], [2, 3, 4]),
        (["ada.lovelace@example.org", "ada.lovelace@exa", "ada.lovelace@", "lovelace", "example.org"], [5]),
        (["заказ", "ПРИШ", "заказ пришел"], [6]),
        (["ΕΛΛΗΝΙΚΑ", "γραμ"], [7]),
        (["請求", "請求書 再"], [8]),
        (["c++ cost", "$5.50", "5.5"], [9]),
    ],
)
def test_a_text_finds_what_its_user_expects(mixed: Any, texts: list[str], expected: list[int]) -> None:
    for text in texts:
        found = sorted(ids(mixed.search(text)))
        assert found == expected, text
        assert mixed.search(text).count() == len(found) == len(mixed.raw.search(text).page(20).items), text


@pytest.mark.parametrize("stored", ["'", "\u2019"])
@pytest.mark.parametrize("typed", ["'", "\u2019"])
def test_either_apostrophe_finds_both(stored: str, typed: str) -> None:
    subjects = [
        "Can't login",
        "O'Brien called",
        "The customer's invoice",
        "Error 'shipping' failed",
        "Customer invoice",
    ]
    tickets = tickets_of(*[subject.replace("'", stored) for subject in subjects])
    for texts, expected in [
        (["can't login", "login can't", "'can't login'"], [0]),
        (["o'", "o'b", "O'Brien", "o'brien's call", "brien"], [1]),
        (["customer's", "customer's inv", "'invo", "invoice '"], [2, 4]),
        (["cant login", "can"], [0]),
        (["obrien"], [1]),
        (["shipp", "'shipp", "error 'shipping' f"], [3]),
        (["'", "o'neill"], []),
    ]:
        for text in texts:
            assert sorted(ids(tickets.search(text.replace("'", typed)))) == expected, text


def test_plain_letters_find_those_without_a_separate_accent() -> None:
    tickets = tickets_of("Łódź Straße Søren İstanbul")
    for text in ("lodz strasse soren istanbul", "Łódź Straße Søren İstanbul", "łó", "straß", "STRAS", "ist"):
        assert ids(tickets.search(text)) == [0], text


def test_a_stop_word_is_found_without_its_accents() -> None:
    notes = database(Shop()).notes
    notes.create_index([("text", "text")], default_language="german")
    texts = ["Rechnung für Kunden", "Rechnung Kunden", "Rechnung Fur Kunden"]
    notes.insert_many({"_id": id, "text": text} for id, text in enumerate(texts))
    for text in ("rechnung fur kunden", "rechnung fur", "fur kun"):
        assert ids(notes.search(text, limit=2)) == [2, 0], text
        assert notes.search(text).count() == 2, text


def test_the_best_come_first_with_their_scores() -> None:
    tickets = tickets_of("late invoice for tea", "invoice", "tea", "late invoice")
    assert ids(tickets.search("invoice")) == [1, 3, 0]
    assert tickets.search("invoice", limit=2).with_scores().to_list() == [
        (Ticket(1, "invoice"), 1.0),
        (Ticket(3, "late invoice"), 0.75),
    ]
    stored = {"_id": 1, "subject": "invoice", "state": "open"}
    assert tickets.raw.search("invoice").page(1).items == [stored]
    assert tickets.raw.search("invoice").with_scores().page(1).items == [(stored, 1.0)]
    assert next(tickets.raw.search("invoice", {}, ["state"]).with_scores()) == ({"_id": 1, "state": "open"}, 1.0)
    assert next(tickets.raw.search("invoice", {}, {"_id": 0, "state": 0}).with_scores()) == ({"subject": "invoice"}, 1)


def test_the_cursor_has_the_options_of_find() -> None:
    tickets = tickets_of("late invoice for tea", "invoice", "tea", "late invoice")
    tickets.update_one({"id": 3}, {"$set": {"state": "done"}})
    assert ids(tickets.search("inv", {"state": "open"})) == [1, 0]
    assert ids(tickets.search("inv", {"id": 0})) == [0]
    assert ids(tickets.search("inv", {"$or": [{"id": 0}, {"state": "done"}]})) == [3, 0]
    assert ids(tickets.search("inv", {"state": "DONE"}).collation({"locale": "en", "strength": 2})) == [3]
    assert ids(tickets.search("inv").sort("id", -1).page(2).items) == [3, 1]
    assert ids(tickets.search("inv", skip=1).limit(1)) == [3]
    assert [tickets.search("inv", **options).count() for options in ({}, {"limit": 2}, {"skip": 2})] == [3, 2, 1]
    cursor = tickets.search("inv")
    assert (next(cursor).id, cursor.count(), cursor.explain()["executionStats"]["nReturned"]) == (1, 3, 3)
    assert next(cursor).id == 3
    with pytest.raises(zkv.InvalidRequest, match="after the query has begun"):
        cursor.limit(1)
    cursor.close()
    assert cursor.to_list() == []


def test_a_token_belongs_to_its_text_and_filter() -> None:
    tickets = tickets_of("invoice", "invoice", "late invoice")
    token = tickets.search("inv").page(1).next
    assert ids(tickets.search("inv").page(5, after=token).items) == [1, 2]
    assert tickets.search("inv").with_scores().page(1, after=token).items == [(Ticket(1, "invoice"), 1.0)]
    for other in tickets.search("invo"), tickets.search("inv", {"state": "open"}), tickets.search("inv").sort("id"):
        with pytest.raises(zkv.InvalidPageToken):
            other.page(1, after=token)


def test_a_model_keeps_its_names_values_and_kind() -> None:
    class Bill(BaseModel):
        model_config = ConfigDict(extra="forbid")
        kind: Literal["bill"] = "bill"
        subject: str = Field(alias="s")
        score: Decimal

    class Letter(BaseModel):
        kind: Literal["letter"] = "letter"
        subject: str = Field(alias="s")

    shop = database(Shop())
    bills, letters = (shop.collection("post", model, indexes=[BY_SUBJECT], tag="kind") for model in (Bill, Letter))
    low, high = Bill(s="invoice", score=Decimal("0.1")), Bill(s="late invoice", score=Decimal("7.5"))
    bills.insert_many([high, low])
    letters.insert_one(Letter(s="invoice"))
    assert bills.search("inv").with_scores().to_list() == [(low, 1.0), (high, 0.75)]
    assert bills.search("inv").page(1, after=bills.search("inv").page(1).next).items == [high]
    assert bills.search("inv", {"score": {"$gt": Decimal(1)}}).to_list() == [high]
    assert bills.search("inv").sort("score", -1).with_scores().to_list() == [(high, 0.75), (low, 1.0)]
    assert letters.search("inv").count() == 1
    with pytest.raises(zkv.CodecError, match="filter is invalid"):
        bills.search("inv", {"stat": "open"}).to_list()


def test_a_search_in_a_transaction_sees_its_writes() -> None:
    shop = database(Shop())
    shop.tickets.create_index([("subject", "text")])
    shop.tickets.insert_many([{"_id": 0, "subject": "late invoice"}, {"_id": 1, "subject": "invoice"}])

    def change(inside: zkv.Database) -> Any:
        inside.tickets.insert_one({"_id": 2, "subject": "inventory"})
        inside.tickets.delete_one({"_id": 1})
        with zkv.outside_transaction():
            outside = ids(shop.tickets.search("inv"))
        return ids(inside.tickets.search("inv").page(5).items), outside

    assert shop.transact(change) == ([2, 0], [1, 0])


@pytest.mark.parametrize(
    ("arguments", "code", "message"),
    [
        (["x" * (SEARCH_CHARACTERS_MAX + 1)], 2, f"shorten it to {SEARCH_CHARACTERS_MAX}"),
        ([None], 14, "must be a str"),
        ([{"$ne": ""}], 14, "must be a str"),
        (["inv", "open"], 14, "filter must be a dict"),
        (["inv", {"$text": {"$search": "tea"}}], 2, r"cannot have `\$text`"),
    ],
)
def test_invalid_arguments_are_refused(mixed: Any, arguments: list[Any], code: int, message: str) -> None:
    for tickets in mixed, mixed.raw:
        with pytest.raises(zkv.DocumentError, match=message, check=lambda error: error.code == code):
            tickets.search(*arguments)
    assert mixed.search("é" * SEARCH_CHARACTERS_MAX).to_list() == []


@pytest.mark.parametrize("use", [list, lambda it: it.page(1), lambda it: it.count(), lambda it: it.explain()])
def test_the_error_for_a_missing_index_names_the_cure(use: Any) -> None:
    tickets = database(Shop()).collection("tickets", Ticket)
    tickets.insert_one(Ticket(0, "invoice"))
    for handle in tickets, tickets.raw:
        with pytest.raises(zkv.DocumentError, match=r"create_index.*zkv migrate", check=lambda error: error.code == 27):
            use(handle.search("inv"))


@pytest.mark.cluster
@pytest.mark.parametrize("model", [Ticket, None])
def test_each_tenant_searches_its_own_documents(zkv_client: zkv.Client, model: Any) -> None:
    app = zkv_client.app("desk")
    tickets, awaited = (
        one.collection("tickets", model, per_tenant=True, indexes=[BY_SUBJECT]) for one in (app, app.aio)
    )

    def ticket(id: int, subject: str) -> Any:
        return Ticket(id, subject) if model else {"_id": id, "subject": subject}

    async def inside(txn: zkv.AsyncTransaction) -> list[int]:
        await awaited.within(txn).insert_one(ticket(3, "inventory"))
        return ids(await awaited.within(txn).search("inve").to_list())

    async def with_asyncio() -> None:
        cursor = await awaited.search("inv")
        assert (await cursor.count(), (await cursor.explain())["executionStats"]["nReturned"]) == (2, 2)
        assert [ids([one]) async for one in cursor] == [[2], [1]]
        assert (await awaited.search("inv").with_scores().page(1)).items == [(ticket(2, "invoice"), 1.0)]
        marked = await awaited.search("late").with_excerpts("subject").to_list()
        assert marked == [(ticket(1, "late invoice"), {"subject": [("late", True), (" invoice", False)]})]
        assert await app.aio.transact(inside) == [3]
        await app.aio.client.close()

    for name in "a", "b":
        app.tenants.create(name)
    with app.tenant("a"):
        tickets.insert_many([ticket(1, "late invoice"), ticket(2, "invoice")])
        cursor, token = tickets.search("inv"), tickets.search("inv").page(1).next
    with app.tenant("b"):
        assert tickets.search("inv").page(5) == zkv.Page([], None)  # it has not written yet
        assert tickets.search("inv").with_excerpts("subject").to_list() == []
        assert ids(cursor) == [2, 1]
        with pytest.raises(zkv.InvalidPageToken):
            tickets.search("inv").page(1, after=token)
    with app.tenant("a"):
        asyncio.run(with_asyncio())


@pytest.mark.cluster
def test_codec_options_apply_to_the_filter_and_the_results(zkv_client: zkv.Client) -> None:
    tickets = zkv_client.documents("desk", codec_options=CodecOptions(uuid_representation=STANDARD)).tickets
    ticket = {"_id": UUID(int=7), "subject": "invoice"}
    tickets.create_index([("subject", "text")])
    tickets.insert_one(ticket)
    search = tickets.search("inv", {"_id": {"$in": [ticket["_id"]]}}).with_scores()
    assert search.page(1).items == search.to_list() == [(ticket, 1.0)]
