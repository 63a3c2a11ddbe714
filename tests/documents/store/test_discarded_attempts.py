"""The function of `transact` never sees a part of another transaction, on a simulated cluster (rule 88)."""

from contextlib import suppress

import pytest

import zkv
from tests.core.apps.queue_site import Site
from tests.documents.store.application import Application
from tests.documents.store.two_moments import PAIRS, check_attempts
from zkv.core.client.request import CommitRequest
from zkv.core.client.transactions.read_moment import Replies
from zkv.core.client.transactions.reservation import ReserveCall


@pytest.fixture(scope="module")
def site() -> Site:
    return Site()


@pytest.mark.rule(
    88,
    cases=[
        "True-changed by id, changed by index",
        "True-changed by id, deleted by id",
        "True-changed by id, deleted by index",
        "True-changed by range, changed by id",
        "True-deleted by range, changed by id",
    ],
)
@pytest.mark.parametrize("names", PAIRS, ids=", ".join)
@pytest.mark.parametrize("has_stamps", [True, pytest.param(False, marks=pytest.mark.slow)])
def test_no_attempt_sees_two_moments(
    site: Site, names: tuple[str, str], has_stamps: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    if not has_stamps:
        add = Replies._add
        monkeypatch.setattr(Replies, "_add", lambda replies, _, *more, **named: add(replies, None, *more, **named))
    app = Application(site)
    check_attempts(app.transact, app.shop.users, names)


def test_read_of_a_newer_document_moves_the_moment_without_a_log_entry(site: Site) -> None:
    app = Application(site)
    users = app.shop.users
    users.insert_many([{"_id": 1}, {"_id": 2}, {"_id": 3}])
    with app.transaction() as txn:
        assert users.within(txn).find_one({"_id": 0}) is None
        assert users.within(txn).find({"_id": {"$lt": 2}}).to_list() == [{"_id": 1}]
        with zkv.outside_transaction():
            users.update_many({"_id": {"$gt": 1}}, {"$set": {"money": 5}})
        app.requests.clear()
        assert users.within(txn).find_one({"_id": 2})["money"] == 5
        assert CommitRequest not in map(type, app.requests)
        app.requests.clear()
        assert users.within(txn).find_one({"_id": 3})["money"] == 5
    assert len(app.requests) == 1


@pytest.mark.rule(88)
@pytest.mark.parametrize("earlier", [{"_id": 1}, {"_id": {"$lt": 2}}], ids=["row", "range"])
def test_hot_read_is_not_returned_beside_an_outdated_one(site: Site, earlier: dict[str, object]) -> None:
    app, seen, pending = Application(site), [], ["after"]
    app.shop.users.insert_many([{"_id": number, "round": 0} for number in (1, 2, 3)])

    def interfere(moment: str, where: dict[str, object], field: str) -> None:
        if moment in pending:
            pending.clear()
            with zkv.outside_transaction():
                app.shop.users.update_many(where, {"$inc": {field: 1}})

    def visit(shop: zkv.Database) -> None:
        shop.users.find_one({"_id": 3})
        first = shop.users.find_one(earlier)["round"]
        interfere("between", {"_id": {"$lt": 3}}, "round")
        seen.append((first, shop.users.find_one_and_update({"_id": 2}, {"$inc": {"visits": 1}})["round"]))
        interfere("after", {"_id": 2}, "visits")

    app.shop.transact(visit, timeout_s=60)
    app.requests.clear()
    app.shop.transact(visit, timeout_s=60)
    assert ReserveCall in map(type, app.requests)
    pending.append("between")
    app.shop.transact(visit, timeout_s=60)
    assert seen == [(0, 0), (0, 0), (0, 0), (1, 1)]


def seats_of(app: Application, *, has_met_duplicate: bool) -> zkv.Collection:
    """A collection with one document. After a duplicate, the inserts of first attempts read their keys."""
    seats = app.shop.seats
    seats.create_index("code", unique=True, sparse=True)
    seats.insert_one({"_id": 1, "code": 1})
    if has_met_duplicate:
        with pytest.raises(zkv.DocumentError, match="E11000"):
            app.transact(lambda txn: seats.within(txn).insert_one({"_id": 1}))
    return seats


@pytest.mark.rule(88)
@pytest.mark.parametrize("ending", ["commit", "cancel", "exception"])
@pytest.mark.parametrize("has_met_duplicate", [False, True], ids=["assumed", "read"])
@pytest.mark.parametrize("field", ["_id", "code"])
def test_no_attempt_counts_its_insert_beside_that_of_another_client(
    site: Site, field: str, has_met_duplicate: bool, ending: str
) -> None:
    app, attempts, counts = Application(site), [], []
    seats = seats_of(app, has_met_duplicate=has_met_duplicate)

    def book(txn: zkv.Transaction) -> None:
        attempts.append(txn)
        with suppress(zkv.DocumentError):
            seats.within(txn).insert_one({field: 2})
        seats.within(txn).find_one({"_id": 1})
        if len(attempts) == 1:
            with zkv.outside_transaction():
                seats.insert_one({field: 2})
        counts.append(seats.within(txn).count_documents({}))
        if ending == "cancel":
            txn.cancel()
        elif ending == "exception":
            raise LookupError

    with suppress(LookupError):
        app.transact(book)
    assert (len(attempts), counts) == (2, [2])


@pytest.mark.parametrize("inserts", [1, 5], ids=["one request", "several requests"])
def test_each_assumed_key_counts_as_read(site: Site, inserts: int, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("zkv.documents.store.layout.limits.READ_ROWS", 4)
    app, attempts, found = Application(site), [], []
    seats = seats_of(app, has_met_duplicate=False)

    def book(txn: zkv.Transaction) -> None:
        attempts.append(txn)
        for code in range(9 - inserts, 9):
            with suppress(zkv.DocumentError):
                seats.within(txn).insert_one({"code": code})
        seats.within(txn).find_one({"_id": 1})
        if len(attempts) == 1:
            with zkv.outside_transaction():
                seats.insert_one({"code": 8})
        found.append(len(seats.within(txn).find({"code": 8}, hint="_id_").to_list()))

    app.transact(book)
    assert found == [1]


@pytest.mark.parametrize("field", ["_id", "code"])
def test_insert_does_not_take_a_key_that_was_freed_after_an_earlier_read(site: Site, field: str) -> None:
    app = Application(site)
    seats, freed = seats_of(app, has_met_duplicate=False), app.shop.freed
    freed.insert_one({"_id": "seats", "count": 0})

    def free(txn: zkv.Transaction) -> None:
        seats.within(txn).delete_one({"_id": 1})
        freed.within(txn).update_one({"_id": "seats"}, {"$inc": {"count": 1}})

    txn = app.transaction()
    assert freed.within(txn).find_one({"_id": "seats"})["count"] == 0
    app.transact(free)
    with pytest.raises(zkv.Conflict):
        seats.within(txn).insert_one({field: 1})


def test_check_of_an_insert_sends_no_further_request(site: Site) -> None:
    app = Application(site)
    seats = seats_of(app, has_met_duplicate=False)
    with app.transaction() as txn:
        seats.within(txn).find_one({"_id": 1})
        app.requests.clear()
        for code in (2, 3, 4):
            seats.within(txn).insert_one({"code": code})
        assert len(app.requests) == 3
