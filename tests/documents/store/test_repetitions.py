"""What transactions and writes do after conflicts: reservations, snapshots, and errors that name the document."""

from collections.abc import Callable
from typing import Any

import pytest

from tests.documents.store.bank import ORDERS, bank, found, move
from tests.documents.store.shop import USERS, Shop
from zkv.core.client.request import WRITE, CommitRequest, Request
from zkv.core.client.transactions.reservation import Reservation, ReserveCall
from zkv.core.client.transactions.snapshot_requests import SnapshotRequest
from zkv.documents.errors import WriteConflict
from zkv.documents.store.layout import limits
from zkv.documents.store.layout.keys import DESCRIPTION, DOCUMENT, ENTRY, INDEXES, TURN, kind_of
from zkv.documents.store.transactions.repetitions import History, Repetition
from zkv.documents.store.transactions.transaction import DocumentTransaction
from zkv.errors import Conflict, Unavailable
from zkv.limits import RESERVATION_MS

pytestmark = pytest.mark.rule(74)


def key_of(shop: Shop, user: int) -> bytes:
    collection = shop.run(shop.client._state.catalogue.find(USERS))
    return [key for key in shop.memory.keys if key.startswith(collection.id) and kind_of(key) == DOCUMENT][user]


def pay(shop: Shop, user: int, amount: int = 1) -> None:
    shop.run(shop.new_client().update(USERS, [{"q": {"_id": user}, "u": {"$inc": {"money": amount}}}]))


def after(shop: Shop, history: History) -> DocumentTransaction:
    return shop.client.begin_transaction(None, Repetition(history, lambda: Reservation(1.0)))


def transact(shop: Shop, function: Callable[[DocumentTransaction], object]) -> int:
    """The number of attempts."""
    transaction = shop.client.begin_transaction()
    for attempts in range(1, 6):
        try:
            function(transaction)
            shop.run(transaction.commit())
            return attempts
        except WriteConflict:
            history = transaction.history()
        finally:
            if transaction.repeated is not None:
                shop.run(transaction.repeated.release())
            assert not shop.memory.reserved
            assert not shop.memory.snapshots
        transaction = after(shop, history)
    raise AssertionError("the transaction starves")


def recorded(shop: Shop) -> list[Request[Any]]:
    requests: list[Request[Any]] = []
    shop.memory.before = requests.append
    return requests


def count(requests: list[Request[Any]], kind: type) -> int:
    return sum(isinstance(request, kind) for request in requests)


def interfere(shop: Shop, user: int) -> None:
    if not shop.memory.is_reserved(key_of(shop, user)):
        pay(shop, user)


def report(shop: Shop, transaction: DocumentTransaction, seconds: float = 0.0) -> None:
    found(shop, transaction, filter={"_id": 0})
    shop.wait(seconds)
    if seconds * 1_000 >= RESERVATION_MS:
        shop.memory.reserved.clear()
    interfere(shop, 0), interfere(shop, 3)
    found(shop, transaction, filter={"_id": 3})


def test_transaction_without_a_conflict_reserves_nothing_and_gives_way() -> None:
    shop = bank()
    requests = recorded(shop)
    assert transact(shop, lambda transaction: move(shop, transaction, 0, 1, 5)) == 1
    assert count(requests, ReserveCall) == count(requests, SnapshotRequest) == 0
    assert requests[-1].gives_way


@pytest.mark.parametrize("where", [{"_id": 0}, {"money": {"$gt": 0}}, {"name": None}])
def test_checkout_commits_at_its_second_attempt(where: dict[str, Any]) -> None:
    shop = bank()
    shop.run(shop.client.create_collection(ORDERS))

    def checkout(transaction: DocumentTransaction) -> None:
        found(shop, transaction, filter=where)
        assert not shop.memory.is_reserved(key_of(shop, 0), to_write=True)
        calls = [call for own in shop.memory.reserved.values() for call in own]
        assert INDEXES not in [kind_of(key) for call in calls for _, key in call.read]
        interfere(shop, 0)
        shop.run(transaction.within(transaction.store.insert(ORDERS, [{}])))

    requests = recorded(shop)
    assert transact(shop, checkout) == 2
    assert [one for one in requests if isinstance(one, CommitRequest)][-1].reservation is not None


def test_repetition_gets_its_earlier_reads_with_one_reservation() -> None:
    shop = bank()

    def function(transaction: DocumentTransaction) -> None:
        found(shop, transaction, filter={"_id": 0})
        move(shop, transaction, 1, 2, 5)

    function(first := shop.client.begin_transaction())
    pay(shop, 1)
    requests, second = recorded(shop), after(shop, first.history())
    function(second)
    assert [*map(type, requests)] == [ReserveCall]
    assert [shop.memory.is_reserved(key_of(shop, user)) for user in range(4)] == [True, True, True, False]
    assert [shop.memory.is_reserved(key_of(shop, user), to_write=True) for user in range(3)] == [False, True, True]
    shop.run(second.commit())
    assert [user["money"] for user in shop.find()] == [10, 6, 15, 10]


@pytest.mark.rule(88)
def test_row_of_a_lost_reservation_is_not_used_beside_a_later_read() -> None:
    shop = bank()
    move(shop, first := shop.client.begin_transaction(), 0, 1, 0)
    second = after(shop, first.history())
    found(shop, second, filter={"_id": 0})
    pay(shop, 1, -3), pay(shop, 2, 3)
    assert [found(shop, second, filter={"_id": user})[0]["money"] for user in (2, 1)] == [13, 7]


def test_repetition_reserves_only_documents_and_their_entries() -> None:
    shop = bank()
    shop.run(shop.client.create_collection(ORDERS))

    def checkout(transaction: DocumentTransaction) -> None:
        move(shop, transaction, 0, 1, 5)
        shop.run(transaction.within(transaction.store.insert(ORDERS, [{}])))
        interfere(shop, 0)

    requests = recorded(shop)
    assert transact(shop, checkout) == 2
    calls = [one for one in requests if isinstance(one, ReserveCall)]
    assert {kind_of(key) for call in calls for _, key in call.read + call.written} == {DOCUMENT, ENTRY}


def test_first_attempt_reserves_only_the_read_that_had_a_conflict() -> None:
    shop = bank()
    move(shop, first := shop.client.begin_transaction(), 0, 1, 5)
    pay(shop, 1)
    move(shop, second := after(shop, first.history()), 0, 1, 5)
    shop.run(second.repeated.release())
    hot = Repetition(History(), lambda: Reservation(0.0), second.contested(), is_first=True)
    requests, later = recorded(shop), shop.client.begin_transaction(None, hot)
    move(shop, later, 2, 3, 5)
    shop.run(later.commit())
    assert (len(requests), count(requests, ReserveCall)) == (3, 1)
    assert [shop.memory.is_reserved(key_of(shop, user), to_write=True) for user in (2, 3)] == [False, True]


@pytest.mark.parametrize("payer", [0, 2])
def test_reservation_of_a_hot_read_also_checks_the_earlier_reads(payer: int) -> None:
    shop = bank()
    hot = {(shop.client.cached(USERS).id, 1): True}
    transaction = shop.client.begin_transaction(
        None, Repetition(History(), lambda: Reservation(0.0), hot, is_first=True)
    )
    found(shop, transaction, filter={"_id": 0})
    pay(shop, payer, -1), pay(shop, 1)
    if payer == 0:
        with pytest.raises(WriteConflict):
            found(shop, transaction, filter={"_id": 1})
    else:
        assert shop.requests_of(lambda: found(shop, transaction, filter={"_id": 1})) == 1


def test_commit_checks_the_reads_although_they_were_reserved() -> None:
    shop = bank()
    transaction = after(shop, History(has_written=True))
    move(shop, transaction, 0, 1, 5)
    pay(shop, 1)
    with pytest.raises(Conflict, match=r"changed the document \{ _id: 1 \} of shop.users") as raised:
        shop.run(transaction.commit())
    assert raised.value.effect == "none"
    assert [user["money"] for user in shop.find()] == [10, 11, 10, 10]


def test_reads_are_checked_although_they_were_reserved() -> None:
    shop = bank()
    transaction = after(shop, History(has_written=True))
    found(shop, transaction, filter={"_id": 0})
    pay(shop, 0), pay(shop, 1)
    with pytest.raises(WriteConflict):
        found(shop, transaction, filter={"_id": 1})


def test_attempt_ends_if_its_snapshot_fails_midway() -> None:
    shop = bank()
    transaction = after(shop, History())
    found(shop, transaction, filter={"_id": 0})
    assert transaction.repeated.is_on_snapshot
    shop.memory.snapshots.clear()
    with pytest.raises(WriteConflict):
        found(shop, transaction, filter={"_id": 3})
    assert not after(shop, transaction.history()).repeated.is_on_snapshot


def test_repeated_commit_reserves_all_that_it_writes() -> None:
    shop = bank()
    seen = []

    def refuse(request: Request[Any]) -> None:
        if isinstance(request, CommitRequest):
            keys = [one.key for _, one in request.items if kind_of(one.key) == DOCUMENT]
            seen.append(shop.memory.is_reserved(keys[0], to_write=True))
            if not seen[-1]:
                raise Conflict("another transaction has reserved a key")

    shop.memory.before = refuse
    assert transact(shop, lambda own: shop.run(own.within(own.store.insert(USERS, [{}])))) == 2
    assert seen == [False, True]


def test_report_is_repeated_on_a_snapshot() -> None:
    shop = bank()
    requests = recorded(shop)
    assert transact(shop, lambda transaction: report(shop, transaction)) == 2
    assert (count(requests, SnapshotRequest), count(requests, ReserveCall)) == (1, 0)


def test_snapshots_of_frequent_reports_are_limited() -> None:
    shop = bank()
    requests = recorded(shop)
    assert [transact(shop, lambda transaction: report(shop, transaction)) for _ in range(3)] == [2, 2, 2]
    assert count(requests, SnapshotRequest) == 1
    open_ones = [after(shop, History(has_outlasted=True)) for _ in range(limits.REPEATED_SNAPSHOTS + 1)]
    assert [one.repeated.is_on_snapshot for one in open_ones[-2:]] == [True, False]


@pytest.mark.parametrize("where", [{"_id": 0}, {"money": {"$gt": 10}}, {"name": None}])
def test_commit_checks_what_was_read_from_a_snapshot(where: dict[str, Any]) -> None:
    shop = bank()
    transaction = after(shop, History())
    before = found(shop, transaction, filter=where)
    pay(shop, 0)
    assert found(shop, transaction, filter=where) == before
    move(shop, transaction, 2, 2, 1)
    with pytest.raises(WriteConflict, match=r"shop\.users"):
        shop.run(transaction.commit())
    shop.wait(1)
    assert not after(shop, History()).repeated.is_on_snapshot


def test_attempt_on_a_snapshot_can_write() -> None:
    shop = bank()
    transaction = after(shop, History())
    assert len(found(shop, transaction, filter={"money": 10})) == 4
    move(shop, transaction, 0, 1, 5)
    shop.run(transaction.commit())
    assert [user["money"] for user in shop.find()] == [5, 15, 10, 10]


def test_report_that_outlasts_a_reservation_gets_a_snapshot_early() -> None:
    shop = bank()
    shop.client._state.client.snapshot_permits.wasted(shop.environment().now_ms)
    assert transact(shop, lambda transaction: report(shop, transaction, 2)) == 3


def test_report_reserves_if_it_gets_no_snapshot() -> None:
    def refuse(request: Request[Any]) -> None:
        if isinstance(request, SnapshotRequest):
            raise Unavailable("a shard has no leader")

    shop = bank()
    shop.memory.before = refuse
    assert transact(shop, lambda transaction: report(shop, transaction)) == 2


def before_each_write(shop: Shop, other: Callable[[], None]) -> list[Request[Any]]:
    writes: list[Request[Any]] = []

    def before(request: Request[Any]) -> None:
        if isinstance(request, CommitRequest) or getattr(request, "kind", 0) == WRITE:
            writes.append(request)
            shop.memory.before = lambda request: None
            other()
            shop.memory.before = before

    shop.memory.before = before
    return writes


@pytest.mark.parametrize("query", [{"q": {"_id": 0}}, {"q": {"name": None}}, {"q": {}, "multi": True}])
def test_write_reserves_its_document_after_a_conflict(query: dict[str, Any]) -> None:
    shop = bank()
    writes = before_each_write(shop, lambda: interfere(shop, 0))
    shop.run(shop.client.update(USERS, [{**query, "u": {"$inc": {"money": 100}}}]))
    lost = 2 if "_id" in query["q"] else 1  # the conflict of a cached document does not count
    assert [getattr(write, "reservation", None) is not None for write in writes] == [False] * lost + [True]
    assert not shop.memory.reserved
    assert shop.find({"_id": 0})[0]["money"] == 110 + lost


def test_search_that_loses_another_document_each_time_takes_turns_for_a_while() -> None:
    shop, users, kinds = bank(), iter(range(2)), []

    def other() -> None:
        kinds.append({kind_of(key) for own in shop.memory.reserved.values() for _, key in own[0].written})
        pay(shop, next(users, 0))

    before_each_write(shop, other)
    for pause_ms in (0, 0, limits.TURNS_MS):
        shop.now_ms += pause_ms
        shop.run(shop.client.update(USERS, [{"q": {"money": 10}, "u": {"$inc": {"visits": 1}}}]))
    assert kinds == [set(), {DOCUMENT, TURN}, {DOCUMENT, TURN, DESCRIPTION}, {TURN}, set()]


def test_write_that_always_conflicts_names_its_document(monkeypatch: pytest.MonkeyPatch) -> None:
    shop = bank()
    monkeypatch.setattr(limits, "ATTEMPTS_MAX", 5)
    before_each_write(shop, lambda: pay(shop, 2))
    with pytest.raises(Conflict, match=r"the document \{ _id: 2 \} of shop.users too often; nothing was written"):
        shop.run(shop.client.find_and_modify(USERS, {"query": {"_id": 2}, "remove": True}))
    assert not shop.memory.reserved
