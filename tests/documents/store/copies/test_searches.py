"""The copy and the index give a search the same results in the same order, also across pages."""

from random import Random

import pytest

from tests.documents.store.copies.both_ways import BothWays
from zkv.documents.search.order import REORDERED
from zkv.documents.store.copies import answers, selections
from zkv.documents.store.layout.collection import Namespace
from zkv.documents.text.search import BY_SCORE

COMMON = ["red", "ship", "the"]
OTHERS = ["shipping", "Shop", "not", "e-mail", "email", "O'Brien", "C#", "c", "3.2.1", "1.2.3", "🔥hot", "\uff32ed"]
OTHERS += ["café", "東京都庁", "京都", "ภาษาไทย", "किताब", "Привет", "مرحبا", "x" * 120]
SORTS = [BY_SCORE] * 4 + [{"at": -1}, BY_SCORE | {"at": 1}, {"at": 1} | BY_SCORE]
SEEDS = [0, *[pytest.param(seed, marks=pytest.mark.slow) for seed in range(1, 6)]]


def document(rng):
    words = [*rng.sample(COMMON, rng.choice([1, 3, 3, 3])), *rng.choices(OTHERS + COMMON, k=rng.randrange(4))]
    return {"t": " ".join(rng.sample(words, len(words))), "u": rng.choice(OTHERS), "at": rng.randrange(9)}


def typed(rng):
    words = rng.sample(COMMON, 2) if rng.random() < 0.5 else rng.sample(OTHERS + COMMON, rng.choice([1, 2]))
    return " ".join([*words[:-1], words[-1][: rng.choice([2, 3, 200, 200])]]) + rng.choice(["", "", " ", "."])


def paged(collections, search, size):
    """Read all pages. The collections take turns, so each also gets the tokens of the others."""
    found, after = [], None
    while after is not None or not found:
        page = search(collections[len(found) % len(collections)]).page(size, after=after)
        found, after = [*found, page.items], page.next
    return [one for items in found for one in items]


def filled(rng, *, is_sharded=False):
    ways = BothWays()
    ways.shop.run(ways.shop.client.create_collection(Namespace("shop", "c"), {}, is_sharded=is_sharded))
    ways.usual.c.create_index([("t", "text"), ("u", "text")], weights={"u": 2})
    ways.usual.c.insert_many([{"_id": id, **document(rng)} for id in rng.sample(range(200), 150)])
    return ways


def compare(ways, text, filter, sort, rng):
    def search(collection, **window):
        return collection.search(text, filter, **window).sort(sort).with_scores()

    copied, usual = ways.copied.c, ways.usual.c
    expected, skip, limit = search(usual).to_list(), rng.choice([0, 3, REORDERED - 2]), rng.choice([1, 7, REORDERED])
    assert ways.is_answered(search(copied).count)
    assert search(copied).count() == search(usual).count() == len(expected)
    window = search(usual, skip=skip, limit=limit).to_list()
    for _ in range(2):  # the second time, the copy can have the column of the order
        assert search(copied, skip=skip, limit=limit).to_list() == window
    size = rng.choice([33, 50, REORDERED, REORDERED + 1])
    pages = [paged(some, search, size) for some in ([usual], [copied], [copied, usual])]
    assert pages[0] == pages[1] == pages[2]
    if sort != {"at": -1}:  # a limit can reverse the ties of a descending sort
        assert (pages[0], window) == (expected, expected[skip : skip + limit])


@pytest.mark.parametrize("seed", SEEDS)
def test_both_ways_rank_alike(seed, monkeypatch):
    rng = Random(seed)
    monkeypatch.setattr(answers, "SPARSE", rng.choice([1, 16]))
    monkeypatch.setattr(selections, "ENTRIES_PER_TEST", rng.choice([0, 12]))
    ways = filled(rng, is_sharded=seed % 3 == 2)
    ways.usual.c.create_index("at" if seed % 2 else "u")
    assert ways.usual.c.search("ship red").count() > REORDERED
    compare(ways, "ship red", {}, BY_SCORE, rng)
    for _ in range(8 if seed else 0):
        ways.usual.c.replace_one({"_id": rng.randrange(200)}, document(rng), upsert=True)
        ways.usual.c.delete_one({"_id": rng.randrange(200)})
        filter = rng.choice([{}, {}, {"at": {"$gt": 0}}, {"at": {"$mod": [7, 1]}}, {"at": {"$not": {"$mod": [7, 1]}}}])
        compare(ways, typed(rng), filter, rng.choice(SORTS), rng)


def test_a_copy_reads_no_text_to_count_a_long_word_without_spaces(monkeypatch):
    ways = BothWays()
    ways.usual.c.create_index([("t", "text")])
    ways.usual.c.insert_many([{"_id": id, "t": text} for id, text in enumerate(["東京都庁", "東京と京都", "新東京都"])])
    search = ways.copied.c.search("東京都")
    assert ways.is_answered(search.count)
    monkeypatch.setattr("zkv.documents.text.search.line", None)
    assert search.count() == 2
