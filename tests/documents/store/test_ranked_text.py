"""A ranked text index gives the first results of a full ranking, and reads little for that."""

import random
from collections.abc import Iterator
from contextlib import nullcontext
from typing import Any

import bson
import pytest

from tests.client.models.memory_database import database
from tests.documents.store.searched import forms, plain_text_indexes, work_of_best
from tests.documents.store.shop import USERS, Shop, ids_of, shop_with
from tests.documents.store.stepping import Running, all_of
from zkv.documents.query import compile_filter
from zkv.documents.store.layout import limits
from zkv.documents.store.queries import close_pages
from zkv.documents.store.queries.paging import read_page
from zkv.documents.store.reading import close_matches, query_execution
from zkv.documents.store.reading.query import Query
from zkv.documents.store.sources import clause_entries, common_entries, ranked_source
from zkv.documents.text.fields import TextFields
from zkv.documents.text.search import BY_SCORE, search_filter, search_of, with_search

LONG = "x" * 120
WORDS = ["ship", "ships", "shipping", "shipment", "shop", "happy", "happiness", "dying", "die", "an", "anvil", "the"]
WORDS += ["André", "andre", "nationalization", "nation", "go", "going", "a\0b", LONG + "a", LONG + "b"]
WORDS += ["e-mail", "email", "ship's", "ship_shop", "🔥ship", "C#", "not", "東京タワー", "東京", "ﬁsh"]
REORDERED = 4
KEYS = [
    {"t": "text", "u": "text"},
    {"k": 1, "t": "text", "u": "text"},
    {"t": "text", "u": "text", "n": -1},
    {"k": -1, "t": "text", "u": "text", "n": 1},
]
SCORE = {"$meta": "textScore"}


class Drawn:
    """A collection, its changes and its searches, by one seed."""

    def __init__(self, seed: int) -> None:
        self.rng = rng = random.Random(seed)
        self.shop = shop = Shop()
        self.words = rng.sample(WORDS, rng.randint(3, 12))
        self.lengths = rng.choice([(1, 1), (2, 2), (3, 3), (0, 6)])
        self.key = rng.choice([KEYS[0], *KEYS])
        self.kinds = rng.choice([(1, 2), ("a", "A"), ("a", "b" * 600)])
        if shard_key := rng.choice([None, None, {"_id": "hashed"}, {"n": 1}]):
            shop.run(shop.client.shard_collection(USERS, shard_key))
        specs = [{"key": self.key, "weights": {"t": rng.choice((1, 3))}}, *[{"key": {"m": 1}}][: rng.randrange(2)]]
        with plain_text_indexes() if seed % 8 == 0 else nullcontext():
            shop.memory.finished -= seed % 4 == 0
            shop.run(shop.client.create_indexes(USERS, specs))
            shop.memory.finished += seed % 4 == 0
        self.options = next(one for one in shop.run(shop.client.list_indexes(USERS)) if "weights" in one)
        self.documents = {n: self.document(n) for n in range(rng.choice((8, 60)))}
        shop.insert(*self.documents.values())

    def document(self, number: int) -> dict[str, Any]:
        rng = self.rng
        texts = {name: " ".join(rng.choices(self.words, k=rng.randint(*self.lengths))) for name in "tu"}
        return {"_id": number, "k": rng.choice(self.kinds), "n": number % 4, "m": rng.randrange(6), **texts}

    def change(self) -> None:
        shop, number = self.shop.new_client(), self.rng.randrange(len(self.documents) + 3)
        self.shop.run(shop.delete(USERS, [{"q": {"_id": number}, "limit": 1}]))
        self.documents.pop(number, None)
        if self.rng.random() < 0.8:
            self.documents[number] = self.document(number)
            self.shop.run(shop.insert(USERS, [self.documents[number]]))

    def query(self) -> Query:
        rng = self.rng
        words = rng.choices(self.words, k=rng.choice((1, 1, 2, 2, 3)))
        if rng.random() < 0.5:
            words[-1] = words[-1][: rng.choice((1, 2, 3, 4, 5, 7, 200))]
            filter = search_filter(" ".join(words)[:256])
        else:
            words += [rng.choice(("-{}", '"{}"')).format(rng.choice(self.words))][: rng.randrange(2)]
            filter = {"$text": {"$search": " ".join(words)}}
        filter |= {"k": rng.choice(self.kinds)} if "k" in self.key else {}
        filter |= rng.choice(
            [{}, {}, {"n": 1}, {"n": {"$gt": 0}}, {"m": 2}, {"m": {"$in": [0, 1, 3]}, "n": {"$ne": 2}}]
        )
        sort = BY_SCORE | rng.choice([{}, {}, {"_id": 1}, {"_id": -1}, {"m": 1}])
        sort = rng.choice([sort, sort, sort, {"m": -1, "_id": -1}, {"_id": 1}, {"n": 1, "_id": 1}])
        return Query(filter, sort, rng.choice((0, 0, 3)), rng.choice((1, 2, 5, 20, 0)))

    def ranking(self, query: Query, ties: int = 1, *, reorders: bool = True) -> list[tuple[int, float]]:
        """Rank all documents without the index."""
        spec = with_search(query.filter)
        search = search_of(spec)
        assert search is not None
        search.use(TextFields(self.options), has_own_words=forms(self.shop)[0] == "own words")
        found = list(filter(compile_filter(spec).matches, self.documents.values()))
        sort = query.sort.items()
        found.sort(key=lambda one: one["_id"] * ties)
        found.sort(key=lambda one: [-search.score(one) if way == SCORE else one[path] * way for path, way in sort])
        if reorders and "score" in query.sort:
            found[:REORDERED] = sorted(found[:REORDERED], key=search.distance)
        return [(one["_id"], search.score(one)) for one in found]

    def best(self, query: Query, *, reorders: bool = True) -> list[tuple[int, float]]:
        return self.ranking(query, reorders=reorders)[query.skip :][: query.limit or None]

    def found(self, query: Query) -> list[tuple[int, float]]:
        options = {"sort": query.sort, "skip": query.skip, "limit": query.limit, "projection": {"s": SCORE}}
        return [(one["_id"], one["s"]) for one in self.shop.find(query.filter, **options)]

    def aggregated(self, query: Query) -> list[tuple[int, float]]:
        stages = [{"$match": query.filter}, {"$sort": query.sort}, {"$skip": query.skip}]
        stages += [{"$limit": query.limit or 99}, {"$project": {"s": SCORE}}]
        return [(one["_id"], one["s"]) for one in self.shop.run(all_of(self.shop.client.aggregate(USERS, stages)))]

    def page(self, query: Query, size: int, after: str | None) -> Any:
        return read_page(self.shop.client._state, USERS, Query(query.filter, query.sort), {"s": SCORE}, size, after)

    def paged(self, query: Query) -> Iterator[tuple[int, float]]:
        page = None
        while page is None or page.next:
            page = self.shop.run(self.page(query, self.rng.choice((1, 3, 7)), page and page.next))
            yield from pairs(page)


def pairs(page: Any) -> list[tuple[int, float]]:
    return [(one["_id"], one["s"]) for one in map(bson.decode, page.items)]


def check_seed(seed: int, monkeypatch: pytest.MonkeyPatch) -> None:
    """Pages of a few entries make small collections end early. Each fourth seed rebuilds its index meanwhile."""
    drawn = Drawn(seed)
    rng, shop = drawn.rng, drawn.shop
    for module, name in ((limits, "MERGE_PAGE_ROWS"), (limits, "FIRST_PAGE_ROWS"), (clause_entries, "_FIRST_ROWS")):
        monkeypatch.setattr(module, name, rng.randint(1, 4))
    monkeypatch.setattr(clause_entries, "_GROWTH", rng.randint(1, 2))
    monkeypatch.setattr(ranked_source, "_GUESSES", rng.choice((0, 2, 30)))
    monkeypatch.setattr(limits, "BUILD_PAGE_ROWS", 10)
    monkeypatch.setattr(limits, "TRIAL_ROWS", rng.choice((2, 100)))
    monkeypatch.setattr(common_entries, "_ENTRIES_PER_GUESS", rng.choice((1, 16)))
    for module in (close_matches, close_pages, query_execution):
        monkeypatch.setattr(module, "REORDERED", REORDERED)
    rebuild = Running(shop, shop.new_client().finish_builds())
    for _ in range(10):
        rebuild.advance(0 if rebuild.is_done else rng.randrange(8))
        drawn.change()
        query = drawn.query()
        ties = -1 if query.sort.get("_id") == -1 else 1
        assert drawn.found(query) == drawn.best(query), query
        kind = rng.randrange(4)
        if kind == 0:
            assert drawn.aggregated(query) == drawn.best(query, reorders=False), query
        elif kind == 1:
            assert list(drawn.paged(query)) == drawn.ranking(query, ties), query
        elif kind == 2:
            assert shop.run(shop.client.count(USERS, filter=query.filter)) == len(drawn.ranking(query)), query
        else:
            moments, reading = [drawn.ranking(query, ties)[:3]], Running(shop, drawn.page(query, 3, None))
            while not reading.advance(rng.randint(1, 6) ** len(moments)).is_done:
                drawn.change()
                moments.append(drawn.ranking(query, ties)[:3])
            assert pairs(reading.outcome) in moments, query
    rebuild.finish()
    assert forms(shop) == ["own words"]
    assert shop.run(shop.client.validate(USERS))["valid"]


@pytest.mark.rule(119)
@pytest.mark.parametrize("seed", range(12))
def test_the_best_are_the_first_of_a_full_ranking(seed: int, monkeypatch: pytest.MonkeyPatch) -> None:
    check_seed(seed, monkeypatch)


@pytest.mark.slow
@pytest.mark.parametrize("first", range(12, 212, 50))
def test_the_best_are_the_first_of_a_full_ranking_for_many_seeds(first: int) -> None:
    for seed in range(first, first + 50):
        with pytest.MonkeyPatch.context() as monkeypatch:
            check_seed(seed, monkeypatch)


@pytest.mark.parametrize("language", ["english", "german", "russian", "turkish", "none"])
def test_each_prefix_finds_its_word(language: str) -> None:
    words = ["shipping", "happy", "dying", "anvil", "going", "nationalizations", "Häuser", "книгами", "kitaplar"]
    shop = shop_with([{"_id": word, "t": word} for word in words], {"t": "text"}, default_language=language)
    for word in words:
        for end in range(1, len(word) + 1):
            assert word in ids_of(shop.find(search_filter(word[:end]))), word[:end]


def test_a_collation_leaves_the_best_as_they_are() -> None:
    documents = [{"_id": id, "k": k, "t": "tea"} for id, k in zip("aBcD", "xXxy", strict=True)]
    options = {"collation": {"locale": "en", "strength": 2}, "limit": 2}
    for key in ({"t": "text"}, {"t": "text", "k": 1}, {"k": 1, "t": "text"}):
        users, filter = database(shop_with(documents, key, {"k": 1})).users, {"k": "x", **search_filter("te")}
        assert ids_of(list(users.find(filter, sort=BY_SCORE, **options))) == ["B", "a"]
        assert ids_of(list(users.find(filter, sort=BY_SCORE | {"_id": 1}, **options))) == ["a", "B"]


@pytest.fixture(scope="module")
def tickets() -> Shop:
    """All texts have four words, so most scores are equal."""

    def text(n: int) -> str:
        return f"{'invoice' if n % 5 < 3 else 'order'} {'late' if n % 2 else 'paid'} w{n % 150} "

    documents = [{"_id": n, "owner": n % 300, "t": text(n) + ("zebra" if n % 300 == 0 else "x")} for n in range(1_500)]
    return shop_with(documents, {"t": "text"}, {"owner": 1})


@pytest.mark.parametrize(
    ("filter", "results", "documents", "entries"),
    [
        ({"$text": {"$search": "invoice"}}, 20, 20, 50),
        ({"$text": {"$search": "invoice late"}}, 20, 20, 500),
        (search_filter("invoice"), 20, 20, 50),
        (search_filter("i"), 20, 20, 50),
        (search_filter("w"), 20, 20, 1_500),
        (search_filter("invoice la"), 20, 100, 1_000),
        (search_filter("invoice zebra"), 5, 5, 60),
        (search_filter("zebra w"), 5, 5, 60),
        (search_filter("invoice order"), 0, 0, 1_500),
        (search_filter("invoice") | {"owner": 200}, 5, 25, 60),
    ],
    ids=str,
)
def test_a_search_reads_about_what_it_returns(
    tickets: Shop, filter: dict[str, Any], results: int, documents: int, entries: int
) -> None:
    found, read, keys = work_of_best(tickets, filter)
    assert (found, read <= documents, keys <= entries) == (results, True, True), (read, keys)
