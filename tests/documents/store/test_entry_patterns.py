"""Index entries answer regular expressions, with the results of a scan of all documents."""

import random
from typing import Any

import pytest
from bson import Code, Regex

from tests.documents.store.raw_bson import SYMBOL, document, element
from tests.documents.store.shop import USERS, Shop, ids_of, shop_with
from tests.documents.store.stepping import all_of, at_each_step, tiny_pages  # noqa: F401  a fixture
from zkv.documents.errors import DocumentError
from zkv.documents.store.layout.requests import Steps

Document = dict[str, Any]
BY_ID = {"_id": 1}
VALUES: list[Any] = [
    *("", "x", "X", "ax", "abc", "ab\0", "a\0\0x", "\0", "xé", "É", "b\nx", "\U0010ffff", ["ax"], [["x"]]),
    *(None, 1, b"x", Code("x"), Regex("x"), Regex("x", "i"), Regex("^ab"), {"c": "x"}),
]
ARRAYS: list[Any] = [[], ["a", "x"], ["x", "x"], ["abc", 1, "zx"], [1, 2], [{"c": "x"}, {"c": "b"}, {}]]
LONG = ["a" * 2_500 + "x", "a" * 1_990 + "x", "é" * 1_000, "x" + "a" * 3_000]
COLLATION = {"locale": "en", "strength": 2}
KINDS: dict[str, tuple[Document, list[Any]]] = {  # the options of the indexes, and further values
    "plain": ({}, []),
    "unique": ({"unique": True}, []),
    "multikey": ({}, ARRAYS),
    "long": ({}, LONG),
    "sparse": ({"sparse": True}, []),
    "partial": ({"partialFilterExpression": {"b": {"$gte": "x"}}}, []),
    "collated": ({"collation": COLLATION}, []),
}
PATTERNS = [
    Regex(*one.split("/"))
    for one in [
        "x",
        "x/i",
        "^a",
        "^ab",
        "^a.*x",
        "^ab?",
        "x$",
        "^x/m",
        "é/i",
        "^$",
        "\\x00x",
        "a|c",
        "(a)\\1",
        "^a\\x00",
    ]
]


def drawn_condition(draw: random.Random) -> Any:
    one, other = draw.choices(PATTERNS, k=2)
    return draw.choice(
        [
            *(one, one, {"$regex": one}, {"$regex": one.pattern, "$options": "i"}, {"$in": [one, other]}),
            *({"$in": [one, "abc"]}, {"$not": one}, {"$regex": one, "$ne": "x"}, {"$all": [one, other]}, "x", 1),
        ]
    )


def drawn_filter(draw: random.Random) -> Document:
    first, second = ({draw.choice(["a", "a", "b", "a.c"]): drawn_condition(draw)} for _ in range(2))
    return draw.choice([first, first, first | second, {"$and": [first, second]}, {"$or": [first, second]}])


def check(client: Any, draw: random.Random) -> Steps[None]:
    spec = drawn_filter(draw)
    wanted = sorted(ids_of((yield from all_of(client.find(USERS, filter=spec, hint=BY_ID)))))
    assert sorted(ids_of((yield from all_of(client.find(USERS, filter=spec))))) == wanted, spec
    assert (yield from client.count(USERS, filter=spec)) == len(wanted), spec
    order = {"filter": spec, "sort": {"a": 1, "_id": 1}, "skip": draw.randrange(4), "limit": 5}
    page = yield from all_of(client.find(USERS, **order))
    assert page == (yield from all_of(client.find(USERS, **order, hint=BY_ID))), spec


@pytest.mark.usefixtures("tiny_pages")
@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.parametrize("seed", [0, *(pytest.param(seed, marks=pytest.mark.slow) for seed in range(1, 8))])
def test_drawn_patterns_find_what_a_scan_finds(kind: str, seed: int) -> None:
    draw, shop, (options, more) = random.Random(f"{kind} {seed}"), Shop(), KINDS[kind]
    shop.run(shop.client.create_collection(USERS, is_sharded=seed % 4 == 3 and kind != "unique"))
    for paths in draw.sample([["a"], ["a", "b"], ["b", "a"], ["a.c", "b"]], 2):
        key = {path: draw.choice([1, -1]) for path in [*paths, *["n"] * (kind == "unique")]}
        shop.run(shop.client.create_indexes(USERS, [{"key": key, **options}]))

    def drawn(number: int) -> Document:
        fields = {"a": draw.choice(VALUES + more * 2), "b": draw.choice(["x", "ab", "y", 1])}
        return {"_id": number, "n": number, **{name: value for name, value in fields.items() if draw.random() < 0.9}}

    assert shop.insert(*map(drawn, range(30))) == {"n": 30}
    for _ in range(40 if seed else 8):
        shop.run(check(shop.client.with_collation(COLLATION) if draw.random() < 0.2 else shop.client, draw))
    transaction = shop.client.begin_transaction()
    for number in range(30, 40 if seed else 32):
        change = {"q": {"_id": draw.randrange(30)}, "u": {"$set": {"a": draw.choice(VALUES + more)}}}
        shop.run(transaction.within(transaction.store.insert(USERS, [drawn(number)])))
        shop.run(transaction.within(transaction.store.update(USERS, [change])))
        shop.run(transaction.within(check(transaction.store, draw)))


def examined(shop: Shop, command: Document) -> int:
    return int(shop.run(shop.client.explain(USERS, command, executes=True))["executionStats"]["totalDocsExamined"])


@pytest.mark.parametrize("key", [{"mail": 1}, {"mail": -1, "_id": 1}, {"team": 1, "mail": -1}])
@pytest.mark.parametrize("pattern", [Regex("R12@", "i"), Regex("^user12@"), {"$in": [Regex("r12@"), Regex("none")]}])
def test_query_reads_only_its_matches_and_a_count_reads_nothing(key: dict[str, int], pattern: Any) -> None:
    shop = shop_with([{"_id": n, "team": 1, "mail": f"user{n}@example.org"} for n in range(200)], key)
    spec = {"mail": pattern} | ({"team": 1} if "team" in key else {})
    assert ids_of(shop.find(spec)) == [12]
    assert examined(shop, {"find": "users", "filter": spec}) == 1
    assert examined(shop, {"count": "users", "query": spec}) == 0


def test_array_is_read_only_if_an_element_matches() -> None:
    shop = shop_with([{"_id": n, "tags": ["all", f"tag{n}!"]} for n in range(200)], {"tags": 1})
    assert examined(shop, {"find": "users", "filter": {"tags": Regex("g7!")}}) == 1


def test_symbol_and_longest_whole_entry_are_tested() -> None:
    shop = shop_with([{"_id": n, "a": "a" * n, "b": "b" * 100} for n in range(1_890, 1_895)], {"a": 1, "b": 1})
    shop.run(shop.client.insert(USERS, [document(element("_id", 1), SYMBOL)]))
    assert shop.run(shop.client.count(USERS, filter={"a": Regex("x")})) == 1
    assert examined(shop, {"count": "users", "query": {"a": Regex("x")}}) == 0


def test_costly_pattern_fails_only_for_a_document_that_the_other_conditions_accept() -> None:
    shop = shop_with([{"_id": 1, "a": "a" * 200, "b": 1}, {"_id": 2, "a": "aa!", "b": 2}], {"a": 1})
    costly = Regex(r"(a+)a*a*a*a*\1!")
    assert ids_of(shop.find({"b": 2, "a": costly})) == [2]
    shop.insert({"_id": 3, "a": "a" * 200 + " !"})
    assert ids_of(shop.find({"b": 2, "a": costly})) == [2]
    with pytest.raises(DocumentError, match="too many steps"):
        shop.run(shop.client.count(USERS, filter={"a": costly}))


def test_count_notices_a_long_text_that_arrives_meanwhile() -> None:
    def prepared() -> Shop:
        return shop_with([{"_id": 1, "a": "x"}], {"a": 1})

    for shop, running in at_each_step(prepared, lambda shop: shop.client.count(USERS, filter={"a": Regex("x$")})):
        shop.run(shop.new_client().insert(USERS, [{"a": "é" * 3_000 + "x"}, {"a": "é" * 3_000 + "x"}]))
        assert running.finish() in (1, 3)
