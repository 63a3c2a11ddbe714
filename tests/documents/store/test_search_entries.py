"""One index serves `$text` and `search`. It gets the words of `search` only after an upgrade is finished."""

import random
from typing import Any

import bson
import pytest

from tests.documents.store.searched import forms, work_of_best
from tests.documents.store.shop import USERS, Shop, ids_of, shop_with
from tests.documents.store.stepping import all_of, at_each_step, keep_house, restore
from tests.documents.store.tenant_shop import APP, INVOICES, TenantShop
from zkv.documents.search.order import REORDERED
from zkv.documents.search.vocabulary import read_texts, scores_of_text
from zkv.documents.store.catalogue.index_usage import IndexUses, Reads
from zkv.documents.store.index_builds.templates import Wanted, replace_template
from zkv.documents.store.indexes.entries import entries_of
from zkv.documents.store.layout.collection import Namespace
from zkv.documents.store.operations.counts import count
from zkv.documents.store.operations.upkeep_duties import Upkeep
from zkv.documents.store.queries.paging import read_page
from zkv.documents.store.reading.query_execution import Matches, Query
from zkv.documents.text.fields import Text, vocabulary
from zkv.documents.text.search import BY_SCORE, search_filter

pytestmark = pytest.mark.rule(119)

TEXT = {"key": {"t": "text"}, "name": "t_text"}
NOTES = [{"_id": 1, "t": "Server is down"}, {"_id": 2, "t": "🔥Hotfix server_log"}, {"_id": 3, "t": "hotfix, servers"}]
OLD, NEW = [[], [3], []], [[1], [2, 3], [2]]


def before_the_finish() -> Shop:
    shop = Shop()
    shop.memory.finished -= 1
    shop.run(shop.client.create_indexes(USERS, [TEXT]))
    shop.insert(*NOTES)
    return shop


def after_the_finish() -> Shop:
    shop = before_the_finish()
    shop.memory.finished += 1
    return shop


def searched(shop: Shop) -> list[list[int]]:
    return [sorted(ids_of(shop.find(search_filter(text)))) for text in ("down", "hotfix", "log")]


def by_text(shop: Shop) -> list[list[dict[str, Any]]]:
    words = ("down", "hotfix", "server", "🔥hotfix", "server_log", "log")
    return [shop.find({"$text": {"$search": one}}, sort=BY_SCORE, projection=BY_SCORE, limit=5) for one in words]


def test_an_index_keeps_its_words_until_the_finish_and_its_rebuild() -> None:
    shop = before_the_finish()
    keep_house(shop)
    scores = by_text(shop)
    shop.memory.finished += 1
    assert (forms(shop), searched(shop)) == (["ranked"], OLD)
    keep_house(shop)
    assert (forms(shop), searched(shop), by_text(shop)) == (["own words"], NEW, scores)
    assert list(map(ids_of, scores)) == [[], [3], [1, 3], [2], [2], []]


def test_searches_follow_the_ready_index_at_each_step_of_the_rebuild() -> None:
    for shop, rebuild in at_each_step(after_the_finish, lambda shop: shop.new_client().finish_builds()):
        shop.run(shop.client.update(USERS, [{"q": {"_id": 1}, "u": {"t": "down: the server"}}]))
        assert searched(shop) == (OLD if forms(shop)[0] == "ranked" else NEW)
        rebuild.finish()
        assert (forms(shop), searched(shop)) == (["own words"], NEW)
        assert shop.run(shop.client.validate(USERS))["valid"]


def test_an_index_from_an_older_backup_is_rebuilt() -> None:
    shop = Shop()
    shop.insert({})
    restore(shop, dict(before_the_finish().memory.rows))
    shop.client = shop.new_client()
    assert searched(shop) == OLD
    keep_house(shop)
    assert searched(shop) == NEW


def test_a_running_gateway_looks_at_the_tenants_again_after_the_finish() -> None:
    shop = TenantShop()
    shop.memory.finished -= 1
    shop.run(replace_template(shop.client._state, Namespace(APP, "invoices"), Wanted([TEXT]), prune=False))
    shop.create("acme")
    shop.run(shop.block("acme")[1].insert(INVOICES, NOTES))
    upkeep = Upkeep(shop.new_client()._state, None)
    for form in ("ranked", "own words"):
        shop.run(upkeep.round())
        assert forms(shop, INVOICES) == [form]
        shop.memory.finished += 1


def test_a_search_under_a_unique_index_has_its_own_words() -> None:
    shop = shop_with(
        [{"_id": 1, "t": "今日は天気がいい"}, {"_id": 2, "t": "Server is down"}], {"t": "text"}, unique=True
    )
    assert [ids_of(shop.find(search_filter(text))) for text in ("天気。", "down")] == [[1], [2]]


def test_ordinary_text_adds_only_its_stop_words() -> None:
    note = {"t": "The customer's invoices were not paid, and happy shipping is late"}
    old, new = (
        entries_of(shop.run(shop.client._state.catalogue.current(USERS)).indexes[0], note).values
        for shop in (before_the_finish(), shop_with([], {"t": "text"}))
    )
    stop_words = {one[1:].partition(b"!")[0] for one in new - old if b"!" in one[:6]}
    assert stop_words == {b"the", b"s", b"were", b"not", b"and", b"is"}
    assert len(new) <= len(old) + len(stop_words)


@pytest.mark.parametrize("language", ["english", "german", "turkish", "none"])
def test_text_scores_are_shared_only_where_they_are_equal(language: str) -> None:
    rng = random.Random(language)
    words = [
        "The",
        "Ship",
        "ships",
        "ship's",
        "don't",
        "e-mail",
        "a_b",
        "ISI",
        "Maße",
        "東京",
        "🔥",
        "3.2",
        "o\u2019x",
        "I",
    ]
    shared = 0
    for _ in range(300):
        texts = [Text(" ".join(rng.choices(words, k=rng.randint(1, 3))), language, 2) for _ in range(rng.randint(1, 2))]
        (scores, _), agrees = read_texts(texts)
        assert scores_of_text(texts) == vocabulary(texts).scores, texts
        if agrees:
            shared += 1
            assert {term: one for term, one in scores.items() if term[-1] != "!"} == vocabulary(texts).scores, texts
    assert shared > 20


@pytest.mark.parametrize("added", [0, 3, 2 * REORDERED + 50])
def test_better_documents_between_pages_neither_repeat_nor_hide_a_reordered_one(added: int) -> None:
    texts = ["late x invoice", "late invoice x y"]
    shop = shop_with([{"_id": n, "t": texts[n >= 60]} for n in range(130)], {"t": "text"})
    query, token, found = Query(search_filter("late invoice"), BY_SCORE), None, list[Any]()
    while token or not found:
        page = shop.run(read_page(shop.client._state, USERS, query, {}, 30, token))
        if added and not found:
            shop.insert(*[{"_id": f"new {n}", "t": "invoice late"} for n in range(added)])
        token, found = page.next, found + ids_of(list(map(bson.decode, page.items)))
    assert [one for one in found if type(one) is int] == [*range(60, 100), *range(60), *range(100, 130)]
    assert len(found) == len(set(found)) == 130 + added


@pytest.fixture(scope="module")
def tickets() -> Shop:
    def text(n: int) -> str:
        return f"{'invoice' if n % 5 < 3 else 'order'} is {'late' if n % 2 else 'paid'} {'zebra' * (n % 150 == 0)}"

    documents = [{"_id": n, "at": n, "rank": n * 7 % 600, "owner": n % 3, "t": text(n)} for n in range(600)]
    return shop_with(documents, {"t": "text"}, {"owner": 1}, {"at": 1})


@pytest.mark.parametrize(
    ("filter", "wanted", "documents"),
    [
        (search_filter("invoice"), 360, 0),
        (search_filter("invoice is la"), 180, 0),
        (search_filter("invoice late") | {"owner": 1}, 60, 0),
        (search_filter("invoice late") | {"owner": 1, "rank": {"$lt": 0}}, 0, 60),
        (search_filter("zebra is"), 4, 4),
    ],
    ids=str,
)
def test_a_count_reads_only_what_entries_cannot_decide(
    tickets: Shop, filter: dict[str, Any], wanted: int, documents: int
) -> None:
    reads = Reads(IndexUses(lambda: 0.0))
    assert tickets.run(count(tickets.client._state._replace(reads=reads), USERS, Query(filter))) == wanted
    assert reads.documents <= documents


@pytest.mark.parametrize(
    ("text", "path", "documents", "tested"),
    [
        ("invoice", "at", 200, 200),
        ("zebra", "at", 4, 4),
        ("invoice order", "at", 100, 100),
        ("invoice late", "rank", 180, 60),
    ],
)
def test_a_sorted_search_reads_and_tests_few_documents(
    tickets: Shop, monkeypatch: pytest.MonkeyPatch, text: str, path: str, documents: int, tested: int
) -> None:
    wanted = sorted(tickets.find(search_filter(text)), key=lambda one: -one[path])[:10]
    matches = Matches(tickets.new_client()._state, USERS, Query(search_filter(text), {path: -1}, limit=10))
    search, seen, found = matches.query.filter["$text"], list[object](), list[Any]()
    score = search.score
    monkeypatch.setattr(search, "score", lambda one: seen.append(one) or score(one))
    while not matches.is_finished:
        found += [one.document for one in tickets.run(matches.next_page())]
    assert found == wanted
    assert matches.documents_examined <= documents
    assert len(seen) <= tested


def test_enough_matches_with_the_words_side_by_side_end_the_read(tickets: Shop) -> None:
    assert work_of_best(tickets, search_filter("invoice is late"), 10)[:2] == (10, 15)
    assert work_of_best(tickets, search_filter("late invoice"), 10)[:2] == (10, REORDERED)


def test_groups_of_a_search_take_their_first_documents(tickets: Shop) -> None:
    stages = [{"$match": search_filter("zebra")}, {"$group": {"_id": "$owner"}}]
    assert tickets.run(all_of(tickets.client.aggregate(USERS, stages))) == [{"_id": 0}]
