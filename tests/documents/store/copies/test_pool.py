"""The pool loads a copy once that pays, keeps all within its memory, and frees idle ones."""

import pytest

import zkv
from tests.documents.store.copies.items import ALL, ITEMS, Items, is_refresh
from zkv.documents.store.copies import pool
from zkv.documents.store.copies.copy import KEEP_S
from zkv.documents.store.copies.words import WordColumn
from zkv.documents.store.layout import limits


def attempts_among(items, calls, before_each=bool):
    """Count so many times, and return how often the pool has had the collection measured for a copy."""
    needs_measure, decisions = items.pool.needs_measure, []
    items.pool.needs_measure = lambda account: decisions.append(needs_measure(account)) or decisions[-1]
    for _ in range(calls):
        before_each()
        items.count()
    return sum(decisions)


def with_room_for(count):
    """Three equal collections a, b and c, and a pool for so many of them."""
    sizing, items = Items(30, is_eager=False), Items(1, is_eager=False)
    admit, estimates = sizing.pool.admit, []
    sizing.pool.admit = lambda *arguments: estimates.append(arguments[2]) or admit(*arguments)
    actual = sizing.warm().pool.size
    items.pool.bytes_max = (count - 1) * actual + max(*estimates, actual) + actual // 4
    for name in "abc":
        items.add(30, name)
    return items


def test_a_script_with_ten_queries_sends_nothing_for_a_copy():
    items = Items(200, is_eager=False)

    def script(store):
        items.sent.clear()
        assert [items.shop.run(store.count(ITEMS, ALL)) for _ in range(10)] == [200] * 10
        return len(items.sent)

    assert script(items.store) == script(items.new_store(None))


def test_each_call_loads_only_about_what_its_query_has_cost(monkeypatch):
    monkeypatch.setattr(limits, "FIRST_PAGE_ROWS", 5)
    items, loaded = Items(1, is_eager=False), [0]
    items.usual.items.create_index("n")
    items.usual.items.insert_many([{"n": -1, "padding": "x" * 5_000} for _ in range(400)])
    monkeypatch.setattr(limits, "PAGE_ROWS", 20)  # the first page does not know the size of the documents
    while not items.is_answered(items.count):
        loaded += [len(copy.table.live) for copy in items.copies]
    assert loaded[-1] == 401
    assert max(map(int.__sub__, loaded[1:], loaded)) < 200


def test_a_collection_that_is_too_large_is_measured_ever_more_rarely():
    items = Items(is_eager=False, bytes_max=1_000)
    assert 1 <= attempts_among(items, 250) <= 3
    assert (items.refreshes, items.pool.size) == (0, 0)


def test_a_collection_that_outgrows_the_memory_loses_its_copy():
    items = Items(is_eager=False, bytes_max=50_000).warm()
    items.usual.items.update_one({"_id": 0}, {"$set": {"padding": "x" * 60_000}})
    assert (items.count(), items.copies, items.pool.size) == (10, [], 0)
    assert "does not fit" in items.copied.items.find({"n": 0}).explain()["copy"]["reason"]


def test_a_collection_with_a_document_in_pieces_is_measured_ever_more_rarely():
    items = Items(is_eager=False)
    items.usual.items.create_index("n")
    items.usual.items.insert_one({"_id": -1, "padding": "x" * 1_200_000})
    assert 1 <= attempts_among(items, 250) <= 3
    assert (items.refreshes, items.pool.size) == (0, 0)


def test_the_least_recently_used_copy_makes_room():
    items = with_room_for(2).warm("a").warm("b")
    items.count("a")
    items.warm("c")
    assert [items.has_copy(name) for name in "abc"] == [True, False, True]
    assert items.pool.size == sum([copy.size for copy in items.copies]) <= items.pool.bytes_max


def test_a_copy_in_use_keeps_its_room_and_the_other_collection_asks_ever_more_rarely(monkeypatch):
    items, offers = with_room_for(1).warm("a"), []
    copies, admit = items.copies, items.pool.admit
    monkeypatch.setattr(items.pool, "admit", lambda *arguments: offers.append(admit(*arguments)))
    for name in "ab" * 100:
        items.count(name)
    assert (items.copies, 1 <= len(offers) <= 3) == (copies, True)
    assert "other collections" in items.copied.b.find({"n": 0}).explain()["copy"]["reason"]


@pytest.mark.slow
def test_a_collection_that_changes_faster_than_it_is_read_gets_copies_ever_more_rarely():
    def rewrite():
        for _ in range(4):
            items.usual.items.update_many({}, {"$inc": {"n": 1}})

    items = Items(is_eager=False).warm()
    assert attempts_among(items, 150, rewrite) <= 2
    assert "changes faster" in items.copied.items.find({"n": 0}).explain()["copy"]["reason"]


def test_a_copy_is_freed_after_five_idle_minutes_and_shards_keep_its_changes_no_longer():
    items, sweeps = Items().warm(), 300 // pool.SWEEP_S
    for _ in range(2):
        assert items.is_answered(items.count)
        assert all(items.pool.sweep() for _ in range(sweeps - 1))
    assert (items.pool.sweep(), items.copies, items.pool.size) == (False, [], 0)
    assert {one.items[0].keep_ms for one in items.sent if is_refresh(one)} == {1_000 * KEEP_S} == {300_000}


def test_a_client_frees_only_its_own_copies():
    items = Items().warm()
    other = items.new_store(pool.Copies(items.pool, object(), 1.0))
    items.database(other).items.count_documents({"n": 0})
    own, others = items.copies
    other.free_copies()
    assert (items.copies, items.pool.size, own is others) == ([own], own.size, False)


@pytest.mark.parametrize(("name", "is_prepared"), [("items", True), ("others", False)])
def test_a_search_prepares_the_collections_with_the_same_name(name, is_prepared):
    items = Items(1, is_eager=False)
    searched, other = items.copied.items, zkv.Database(items.copied._scope, "second")[name]
    for one in searched, other:
        one.create_index([("t", "text")])
        one.insert_many([{"t": "red"} for _ in range(150)])
    items.warm(call=searched.search("red").count)
    assert [other.count_documents({"t": "red"}) for _ in range(20)] == [150] * 20
    assert (WordColumn in map(type, items.copies[-1].table.columns.values())) == is_prepared
