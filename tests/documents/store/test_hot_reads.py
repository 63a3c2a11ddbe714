"""The hot reads of one function do not hold up other transactions (rule 74)."""

from collections.abc import Callable
from functools import partial, wraps
from typing import Any

import pytest

import zkv
from tests.core.apps.queue_site import Site
from tests.documents.store.application import Application
from tests.documents.store.shop import Shop
from zkv.core.client.transactions.reservation import Reservation, ReserveCall
from zkv.documents.store.transactions.repetitions import History, Repetition
from zkv.net import machine


def decorated(function: Callable[..., None]) -> Callable[..., None]:
    @wraps(function)
    def call(shop: zkv.Database) -> None:
        function(shop)

    return call


@pytest.mark.slow
@pytest.mark.parametrize("wrap", [lambda function: function, partial, decorated], ids=["plain", "partial", "decorated"])
def test_conflict_of_one_function_lets_no_other_one_reserve(wrap: Callable[..., Any]) -> None:
    app, rivals = Application(Site()), [1]
    app.shop.accounts.insert_one({"_id": 1})

    def pay(shop: zkv.Database) -> None:
        shop.accounts.update_one({"_id": 1}, {"$inc": {"money": 1}})
        if rivals:
            with zkv.outside_transaction():
                app.shop.accounts.update_one({"_id": rivals.pop()}, {"$inc": {"money": 1}})

    def look(shop: zkv.Database) -> None:
        shop.accounts.find_one({"_id": 1})

    def reserves(function: Callable[..., None]) -> bool:
        app.requests.clear()
        app.shop.transact(wrap(function), timeout_s=60)
        return ReserveCall in map(type, app.requests)

    assert [reserves(function) for function in (pay, pay, look)] == [True, True, False]


def test_report_that_outlasts_a_reservation_gets_a_snapshot_although_its_kind_is_hot() -> None:
    """For a gateway, a report is of the same kind as the transfers that begin with the same command."""
    repetition = Repetition(History(has_outlasted=True), lambda: Reservation(1.0), {(b"accounts", 0): True})
    assert Shop().client.begin_transaction(None, repetition).repeated.is_on_snapshot


@pytest.mark.slow
@pytest.mark.parametrize("second", ["writes", "reads", "writes another", "writes outside"])
def test_hot_read_is_reserved_only_while_that_helps(second: str, monkeypatch: pytest.MonkeyPatch) -> None:
    """The first attempt of the second call outlasts its timeout, as if it had waited for its own reservation."""
    app, now_s = Application(Site()), [0.0]
    monkeypatch.setattr(machine, "monotonic_s", lambda: now_s[0])
    app.shop.accounts.insert_many([{"_id": number} for number in range(4)])

    def pay(shop: zkv.Database, number: int, way: str) -> None:
        if shop.accounts.find_one({"_id": number}) == {"_id": number}:
            now_s[0] += 3 if number == 1 else 0
            if way == "writes outside":
                with zkv.outside_transaction():
                    app.shop.accounts.update_one({"_id": number}, {"$set": {"money": 0}})
        if way != "reads":
            shop.accounts.update_one({"_id": 3 if way == "writes another" else number}, {"$inc": {"money": 1}})

    for number, way in enumerate(["writes outside", second, "writes"]):
        app.requests.clear()
        app.shop.transact(partial(pay, number=number, way=way), timeout_s=2)
    assert (ReserveCall in map(type, app.requests)) == (second == "writes")
