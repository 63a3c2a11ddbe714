"""The function of `transact` never sees a part of another transaction, on a simulated cluster (rule 88)."""

import pytest

import zkv
from tests.core.client.queue_site import Site
from tests.documents.store.application import Application
from tests.documents.store.two_moments import PAIRS, check_attempts
from zkv.core.client.request import CommitRequest
from zkv.core.client.transactions.read_moment import Replies
from zkv.core.client.transactions.reservation import ReserveCall


@pytest.fixture(scope="module")
def site() -> Site:
    return Site()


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
        users.update_many({"_id": {"$gt": 1}}, {"$set": {"money": 5}})
        app.requests.clear()
        assert users.within(txn).find_one({"_id": 2})["money"] == 5
        assert CommitRequest not in map(type, app.requests)
        app.requests.clear()
        assert users.within(txn).find_one({"_id": 3})["money"] == 5
    assert len(app.requests) == 1


@pytest.mark.parametrize("earlier", [{"_id": 1}, {"_id": {"$lt": 2}}], ids=["row", "range"])
def test_hot_read_is_not_returned_beside_an_outdated_one(site: Site, earlier: dict[str, object]) -> None:
    app, seen, pending = Application(site), [], ["after"]
    app.shop.users.insert_many([{"_id": number, "round": 0} for number in (1, 2, 3)])

    def interfere(moment: str, where: dict[str, object], field: str) -> None:
        if moment in pending:
            pending.clear()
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
