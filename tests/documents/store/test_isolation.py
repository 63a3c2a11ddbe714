"""A transaction never sees a part of another one, and its commit has one outcome."""

import random
from itertools import count
from typing import Any

import pytest

from tests.documents.store.bank import ORDERS, bank, found, move
from tests.documents.store.paused import Paused
from tests.documents.store.shop import USERS, Shop
from zkv.core.shard.commands import ConditionError, Failed
from zkv.documents.errors import Code, DocumentError
from zkv.documents.store.document_store import DocumentStore
from zkv.documents.store.layout import limits
from zkv.documents.store.layout.bson_codec import decode
from zkv.documents.store.layout.collection import Namespace
from zkv.documents.store.layout.keys import transaction_key
from zkv.documents.store.layout.requests import Steps
from zkv.documents.store.layout.retryable_writes import RetryId
from zkv.documents.store.transactions.transaction import DocumentTransaction, commit_again
from zkv.errors import Overloaded

RETRY = RetryId(b"session", 3)


def transfer(shop: Shop, source: int, target: int) -> None:
    transaction = shop.new_client().begin_transaction()
    move(shop, transaction, source, target, 5)
    shop.run(transaction.commit())


def find(store: DocumentStore, namespace: Namespace, spec: dict[str, Any]) -> Steps[list[dict[str, Any]]]:
    cursor = yield from store.find(namespace, filter=spec)
    batch: list[bytes] = []
    while not cursor.is_exhausted:
        batch += yield from cursor.next_batch(100)
    return list(map(decode, batch))


@pytest.mark.rule(41, 88)
@pytest.mark.parametrize("first", [{"_id": 0}, {"_id": {"$lt": 1}}, {"money": 10}])
@pytest.mark.parametrize("is_sharded", [False, True])
def test_read_after_a_change_of_an_earlier_one_is_a_conflict(first: dict[str, Any], is_sharded: bool) -> None:
    shop = bank(is_sharded=is_sharded)
    shop.insert({"_id": 4, "money": 50})
    transaction = shop.client.begin_transaction()
    found(shop, transaction, filter=first)
    transfer(shop, 0, 4)
    for operation in (lambda: found(shop, transaction, filter={"_id": 4}), lambda: shop.run(transaction.commit())):
        with pytest.raises(DocumentError) as refused:
            operation()
        assert refused.value.code == Code.WriteConflict


def test_error_that_comes_from_a_part_of_another_transaction_is_a_conflict() -> None:
    for write in (
        lambda store: store.insert(USERS, [{"_id": 9}]),
        lambda store: store.find_and_modify(USERS, {"query": {"_id": 9}, "update": {"$inc": {"name": 1}}}),
    ):
        shop = bank()
        transaction = shop.client.begin_transaction()
        found(shop, transaction, filter={"_id": 0})
        transfer(shop, 0, 1)
        shop.insert({"_id": 9, "name": "ada"})
        assert Paused(shop, transaction.within(write(transaction.store))).finish().code == Code.WriteConflict


def test_changes_of_other_documents_are_no_conflict() -> None:
    shop = bank()
    transaction = shop.client.begin_transaction()
    for spec in ({"_id": 0}, {"_id": 7}, {"money": 99}, {"_id": 1}):
        found(shop, transaction, filter=spec)
        transfer(shop, 2, 3)
    move(shop, transaction, 0, 1, 5)
    shop.run(transaction.commit())
    assert [user["money"] for user in shop.find()] == [5, 15, -10, 30]


def test_transaction_without_writes_commits_after_a_change() -> None:
    shop = bank()
    transaction = shop.client.begin_transaction()
    found(shop, transaction)
    transfer(shop, 0, 1)
    shop.run(transaction.commit(RETRY))
    assert shop.run(commit_again(RETRY))


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(8))
def test_document_that_moves_between_collections_is_seen_once(seed: int, monkeypatch: pytest.MonkeyPatch) -> None:
    """It can come and go between any two requests of the reader."""
    monkeypatch.setattr("zkv.limits.RECENT_DELETION_BYTES", 1 if seed % 2 else 1_000)
    source, shop = random.Random(seed), Shop()
    shop.memory.gives_stamps = seed > 1
    places = [USERS, ORDERS]
    shop.insert({"_id": 1})
    shop.run(shop.client.create_collection(ORDERS))

    def read(transaction: DocumentTransaction) -> Steps[int]:
        total = 0
        for namespace in (USERS, ORDERS):
            spec = source.choice([{}, {"_id": 1}])
            total += len((yield from transaction.within(find(transaction.store, namespace, spec))))
        return total

    totals = set()
    for chance in (0, *[0.3, 0.6, 1] * 8):
        reader = Paused(shop, read(shop.client.begin_transaction()))
        while reader.advance().request is not None:
            if source.random() < chance:
                mover = shop.client.begin_transaction()
                shop.run(mover.within(mover.store.delete(places[0], [{"q": {"_id": 1}, "limit": 1}])))
                shop.run(mover.within(mover.store.insert(places[1], [{"_id": 1}])))
                shop.run(mover.commit())
                places.reverse()
        totals.add(reader.result.code if isinstance(reader.result, DocumentError) else reader.result)
    assert totals == {1, Code.WriteConflict}


def test_check_of_earlier_reads_costs_one_request_and_no_log_entry() -> None:
    shop = bank()
    shop.insert(*({"_id": number, "money": number} for number in range(100, 200)))
    transaction = shop.client.begin_transaction()
    found(shop, transaction, filter={"money": 10})
    writes = len(shop.memory.writes)
    for number in range(100, 200, 2):
        assert shop.requests_of(lambda: found(shop, transaction, filter={"_id": number})) <= 2  # noqa: B023
        assert shop.requests_of(lambda: found(shop, transaction, filter={"money": number + 1})) <= 3  # noqa: B023
        insert = transaction.within(transaction.store.insert(USERS, [{"_id": -number}]))
        assert shop.requests_of(lambda: shop.run(insert)) == 1  # noqa: B023
    assert len(shop.memory.writes) == writes


def test_large_document_that_is_replaced_while_it_is_read_is_a_conflict(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "ROW_BYTES", 500)
    shop = bank()
    shop.insert({"_id": 9, "text": "x" * 700})
    transaction = shop.client.begin_transaction()
    reader = Paused(shop, transaction.within(find(transaction.store, USERS, {"_id": 9}))).advance()
    shop.run(shop.client.update(USERS, [{"q": {"_id": 9}, "u": {"text": "y" * 700}}]))
    assert reader.finish().code == Code.WriteConflict


@pytest.mark.parametrize("is_sharded", [False, True])
def test_count_is_a_condition_of_the_commit(is_sharded: bool) -> None:
    shop = bank(is_sharded=is_sharded)
    transactions = [shop.client.begin_transaction() for _ in range(2)]
    for number, transaction in enumerate(transactions):
        assert shop.run(transaction.within(transaction.store.count(USERS))) == 4
        shop.run(transaction.within(transaction.store.insert(USERS, [{"_id": 10 + number}])))
    shop.run(transactions[0].commit())
    assert Paused(shop, transactions[1].commit()).finish().code == Code.WriteConflict


def test_repeated_commit_agrees_with_the_one_in_progress() -> None:
    outcomes = set()
    for done, again_done in ((done, again_done) for done in range(4) for again_done in range(4)):
        shop = bank()
        transaction = shop.client.begin_transaction()
        move(shop, transaction, 0, 1, 5)
        first = Paused(shop, transaction.commit(RETRY)).advance(done)
        again = Paused(shop, commit_again(RETRY)).advance(again_done)
        assert (first.finish() is None) == again.finish() == (shop.find()[0]["money"] == 5)
        assert transaction_key(RETRY.session) in shop.memory.ttls
        outcomes.add(again.result)
    assert outcomes == {False, True}


def test_commit_that_took_effect_reports_no_error() -> None:
    for done in count():
        shop = bank()
        transaction = shop.client.begin_transaction()
        move(shop, transaction, 0, 1, 5)
        commit = Paused(shop, transaction.commit(RETRY)).advance(done)
        if commit.request is None:
            break
        commit.resume(Overloaded("the queue is full"))
        assert (commit.finish() is None) == (shop.find()[0]["money"] == 5)


def test_commit_is_refused_after_a_higher_number_of_the_session() -> None:
    shop = bank()
    transaction = shop.client.begin_transaction(RETRY)
    move(shop, transaction, 0, 1, 5)
    shop.insert({"_id": 9}, retry=RETRY._replace(number=4))
    assert Paused(shop, transaction.commit(RETRY)).finish().code == Code.TransactionTooOld


def test_transaction_that_only_reads_commits_without_a_table() -> None:
    shop = Shop()
    transaction = shop.client.begin_transaction()
    assert found(shop, transaction) == []
    assert Paused(shop, transaction.commit(RETRY)).finish() is None


def teams(monkeypatch: pytest.MonkeyPatch, *, is_sharded: bool = False) -> tuple[Shop, DocumentTransaction]:
    """A transaction that has searched without an index, in several pages, and has written."""
    monkeypatch.setattr(limits, "PAGE_ROWS", 3)
    shop = bank(is_sharded=is_sharded)
    shop.insert(*({"_id": number, "team": number % 2} for number in range(10, 20)))
    transaction = shop.client.begin_transaction()
    assert len(found(shop, transaction, filter={"team": 1})) == 5
    move(shop, transaction, 0, 1, 5)
    return shop, transaction


def set_team(shop: Shop, user: float, team: int) -> None:
    shop.run(shop.client.update(USERS, [{"q": {"_id": user}, "u": {"team": team, "new": True}, "upsert": True}]))


@pytest.mark.parametrize("is_sharded", [False, True])
def test_search_has_no_conflict_with_documents_that_it_does_not_find(
    is_sharded: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    shop, transaction = teams(monkeypatch, is_sharded=is_sharded)
    for user in (10, 10.1, 10.2, 10.3, 30):
        set_team(shop, user, 2)
    assert found(shop, transaction, filter={"_id": 30}) == [{"_id": 30, "team": 2, "new": True}]
    shop.run(shop.client.delete(USERS, [{"q": {"team": 0}, "limit": 0}]))
    shop.run(transaction.commit())
    assert shop.find({"_id": 0}) == [{"_id": 0, "money": 5}]


@pytest.mark.parametrize("is_searched_again", [False, True])
@pytest.mark.parametrize(("user", "team"), [(12, 1), (12.5, 1), (99, 1), (13, 0), (13, 1)])
def test_search_conflicts_with_each_change_of_its_result(
    user: float, team: int, is_searched_again: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    shop, transaction = teams(monkeypatch)
    if is_searched_again:
        set_team(shop, 12, 2)
        found(shop, transaction, filter={"_id": 77})
    set_team(shop, user, team)
    assert Paused(shop, transaction.commit()).finish().code == Code.WriteConflict


def test_scan_of_all_documents_counts_beside_a_search(monkeypatch: pytest.MonkeyPatch) -> None:
    shop, transaction = teams(monkeypatch)
    found(shop, transaction)
    set_team(shop, 12, 2)
    assert Paused(shop, transaction.commit()).finish().code == Code.WriteConflict


@pytest.mark.parametrize("locks", [3, limits.COMMIT_ATTEMPTS])
def test_commit_is_repeated_while_it_meets_locks(locks: int, monkeypatch: pytest.MonkeyPatch) -> None:
    shop = bank()
    shop.run(shop.client.begin_transaction().commit(RETRY._replace(number=RETRY.number - 1)))  # so it has a row
    transaction = shop.client.begin_transaction()
    shop.run(transaction.within(transaction.store.insert(USERS, [{"_id": 9}])))
    write, attempts = shop.memory.write, count()
    locked = Failed(ConditionError.LOCKED, 0)
    monkeypatch.setattr(
        shop.memory, "write", lambda some: [locked] * len(some) if next(attempts) < locks else write(some)
    )
    outcome = Paused(shop, transaction.commit(RETRY)).finish()
    if locks < limits.COMMIT_ATTEMPTS:
        assert (outcome, len(shop.find())) == (None, 5)
    else:
        assert (outcome.code, len(shop.find())) == (Code.WriteConflict, 4)
