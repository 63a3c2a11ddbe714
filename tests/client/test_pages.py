"""Pages of a cursor: their cost, their tokens, and what they refuse."""

import re
from base64 import urlsafe_b64decode
from dataclasses import dataclass
from decimal import Decimal
from functools import partial
from typing import Any

import pytest
from bson import Code, Decimal128, MaxKey, MinKey, Regex, encode

import zkv
from tests.client.models.memory_database import database
from tests.documents.store.shop import Shop
from zkv.documents.store.layout.collection import Namespace
from zkv.documents.store.queries.page_tokens import PageTokens
from zkv.documents.store.reading.query import Query

ANY_CASE = {"locale": "en", "strength": 2}
MINE = {"tenant": 1}


@dataclass
class Invoice:
    id: int
    tenant: int
    price: Decimal
    state: str = "open"
    paid: int | None = None


def invoices_of(shop: Shop, count: int, *indexes: zkv.Index) -> Any:
    invoices = database(shop).collection("invoices", Invoice, indexes=indexes)
    invoices.insert_one(Invoice(0, 0, Decimal(1)))
    states = ("due", "open", "Open")
    invoices.insert_many(Invoice(id, id % 2, Decimal(1), states[id % 3], id % 3 or None) for id in range(1, count))
    return invoices


def count_rows(shop: Shop) -> list[int]:
    """Return a list that gets the number of rows of each read from now on."""
    counts, answer = [], shop.memory.answer

    def counting(request: Any) -> Any:
        result = answer(request)
        counts.append(len(result) if isinstance(result, dict) else len(getattr(result, "rows", ())))
        return result

    shop.memory.answer = counting
    return counts


@pytest.mark.parametrize("direction", [1, -1])
@pytest.mark.parametrize(
    ("index", "filter", "path"),
    [
        (zkv.Index("price"), {}, "price"),  # all are equal
        (zkv.Index("paid"), {}, "id"),
        (zkv.Index([("tenant", 1), ("paid", -1)]), MINE, "paid"),
        (zkv.Index([("tenant", 1), ("paid", -1), ("id", 1)]), {"tenant": {"$in": [0, 1]}}, "paid"),
        (zkv.Index("state"), {}, "state"),  # one document lacks it
        (zkv.Index("state", collation=ANY_CASE), {}, "state"),
    ],
)
def test_deep_page_costs_as_much_as_the_first(index: zkv.Index, filter: Any, path: str, direction: int) -> None:
    shop, collation = Shop(), index.options.get("collation")
    invoices = invoices_of(shop, 600, index)
    if collation is None:
        invoices.raw.update_one({"_id": 1}, {"$unset": {"state": 1}})
    cursor = invoices.find(filter, sort=[(path, direction)], collation=collation)
    token, counts = cursor.page(250).next, count_rows(shop)
    cursor.page(10)
    first, requests = sum(counts), len(counts)
    counts.clear()
    assert len(cursor.page(10, after=token).items) == 10
    assert 10 < first < 70
    assert sum(counts) <= first + 5  # each scan reads one row more, because one is that of the previous page
    assert len(counts) <= requests + 1  # only a scan from the first `_id` includes the row of the indexes


def test_writes_between_pages_shift_nothing() -> None:
    invoices = invoices_of(Shop(), 6, zkv.Index("price"))
    first = invoices.find(sort="price").page(3)
    invoices.delete_many({"id": {"$in": [0, 2]}})
    invoices.insert_one(Invoice(9, 0, Decimal(0)))
    last = invoices.find(sort="price").page(3, after=first.next)
    assert ([one.id for one in first.items + last.items], last.next) == ([0, 1, 2, 3, 4, 5], None)


@pytest.mark.parametrize("indexes", [[], ["price"]])
def test_document_of_another_kind_is_placed_as_it_is_read(indexes: list[str]) -> None:
    @dataclass
    class Offer:
        id: int
        tenant: int
        price: float

    shop = database(Shop())
    shop.collection("invoices", Offer).insert_many(Offer(id, 1, 19.99) for id in (1, 3))
    invoices = shop.collection("invoices", Invoice, indexes=indexes)
    invoices.insert_many(Invoice(id, 1, Decimal("19.99")) for id in (0, 2))
    first = invoices.find(sort="price").page(2)
    assert [one.id for one in first.items + invoices.find(sort="price").page(2, after=first.next).items] == [0, 1, 2, 3]


def test_projection_need_not_have_the_fields_of_the_sort() -> None:
    cursor = invoices_of(Shop(), 3).raw.find({}, {"state": 1, "_id": 0}).sort("paid", -1)
    first = cursor.page(2)
    assert first.items == [{"state": "Open"}, {"state": "open"}]
    assert cursor.page(2, after=first.next) == zkv.Page([{"state": "open"}], None)
    assert database(Shop()).absent.find().page(2) == zkv.Page([], None)


def test_descending_sort_compares_all_digits_of_a_decimal() -> None:
    things = database(Shop()).things
    things.insert_many({"_id": id, "n": Decimal128(f"1.{id:033}")} for id in range(3))
    assert [one["_id"] for one in things.find().sort("n", -1)] == [2, 1, 0]


def test_damaged_token_is_refused() -> None:
    cursor = invoices_of(Shop(), 6).find(MINE, sort="state")
    token = cursor.page(1).next
    assert re.fullmatch(r"[\w-]+", token, re.ASCII)
    changed = [token[:at] + ("A" if token[at] != "A" else "B") + token[at + 1 :] for at in range(len(token))]
    cut = [token[:at] for at in range(len(token))]
    for damaged in [*changed, *cut, token + "A", token + "=", f" {token}", "ü", "\ud800", token.encode(), {"$gt": ""}]:
        with pytest.raises(zkv.InvalidPageToken):
            cursor.page(1, after=damaged)


def test_token_of_another_query_is_refused() -> None:
    shop = Shop()
    invoices = invoices_of(shop, 6).raw
    token = invoices.find(MINE, sort="state").page(1).next
    for other in (
        invoices.find({"tenant": 0}, sort="state"),
        invoices.find(sort="state"),
        invoices.find(MINE, sort="paid"),
        invoices.find(MINE).sort("state", -1),
        invoices.find(MINE, sort="state", collation=ANY_CASE),
        database(shop).offers.find(MINE, sort="state"),
    ):
        with pytest.raises(zkv.InvalidPageToken, match="another"):
            other.page(1, after=token)


def test_token_serves_another_client_whose_filter_has_another_order() -> None:
    shop = Shop()
    token = invoices_of(shop, 6).find({"tenant": 1, "id": {"$in": [1, 3, 5]}}).page(1).next
    cursor = database(shop).collection("invoices", Invoice).find({"id": {"$in": [5, 3, 1]}, "tenant": 1})
    assert [one.id for one in cursor.page(5, after=token).items] == [3, 5]


@pytest.mark.parametrize("indexes", [[], [zkv.Index([("tenant", 1), ("state", 1)])]])
def test_crafted_token_only_chooses_a_place_among_the_matches(indexes: list[zkv.Index]) -> None:
    invoices, sort = invoices_of(Shop(), 8, *indexes).raw, {"tenant": 1, "state": 1}
    cursor = invoices.find(MINE, sort=sort)
    crafted = partial(PageTokens(Namespace("shop", "invoices"), Query(MINE, sort), {})._text, uuid=b"")
    matches = cursor.page(9).items
    for value in (0, 2, {"$ne": None}, {"$where": "1"}, Regex("("), Code("1"), "$state", [], MinKey(), MaxKey()):
        for values in ([value, value, value], [1, value, 0], [1, "open", value]):
            items = cursor.page(9, after=crafted(encode({"t": 1, "v": [[one] for one in values]}))).items
            assert items == matches[len(matches) - len(items) :]
    for fields in ({}, {"t": 2, "v": [[1]] * 3}, {"t": 1, "v": [[1]]}, {"t": 1, "v": [1, 1, 1]}, {"t": [], "v": 1}):
        with pytest.raises(zkv.InvalidPageToken):
            cursor.page(9, after=crafted(encode(fields)))


def test_page_is_refused_where_it_cannot_be_exact() -> None:
    shop = Shop()
    things = database(shop).things
    things.insert_one({"a": [1], "b": [2]})
    shop.run(shop.client.create_collection(Namespace("shop", "all"), {"viewOn": "things", "pipeline": []}))
    for cause, cursor in {
        "no skip or limit": things.find().skip(1),
        "skip or limit": things.find(limit=1),
        r"\$natural": things.find(sort="$natural"),
        r"\$meta": things.find({"$text": {"$search": "a"}}, sort={"score": {"$meta": "randVal"}}),
        r"\$near": things.find({"at": {"$near": [0, 0]}}),
        "is a view": database(shop).all.find(),
        "parallel arrays": things.find(sort={"a": 1, "b": 1}),
    }.items():
        with pytest.raises(zkv.DocumentError, match=cause):
            cursor.page(5)
    for size in (0, -1, "5", True):
        with pytest.raises(zkv.DocumentError, match="size of a page"):
            things.find().page(size)


@pytest.mark.parametrize("projection", [{"email": 0}, {"name": 1}, {"email": {"$substrCP": ["$email", 0, 1]}}])
def test_token_shows_no_value_that_the_projection_hides(projection: Any) -> None:
    shop = Shop()
    people = database(shop).people
    people.insert_many({"_id": id, "name": "n", "email": f"secret{id}"} for id in range(3))
    token = people.find({}, projection).sort("email").page(2).next
    assert b"secret" not in urlsafe_b64decode(f"{token}==")
    assert [
        one["_id"] for one in database(shop).people.find({}, projection).sort("email").page(2, after=token).items
    ] == [2]
    forged = people.find({}, {"email": 1}).sort("email").page(2).next  # with it, a holder could search for a value
    assert b"secret" in urlsafe_b64decode(f"{forged}==")
    with pytest.raises(zkv.InvalidPageToken):
        people.find({}, projection).sort("email").page(2, after=forged)
