"""A typed transaction needs no more round trips than an untyped one, and its guards meet no unrelated write."""

from typing import Any

import pytest
from pydantic import BaseModel

import zkv
from tests.client.models.memory_database import database
from tests.documents.store.shop import Shop
from zkv.client.documents.blocking import Scope
from zkv.documents.errors import WriteConflict
from zkv.documents.store.reading.intercepted_requests import with_requests


class Stock(BaseModel):
    id: int
    left: int


class Sale:
    """An open transaction that has read the stocks 1 and 2, and has changed the first."""

    def __init__(self, *, is_typed: bool = True) -> None:
        self.shop, self.sent = Shop(), []
        self.outside = database(self.shop).collection("stocks", Stock, indexes=["left"])
        self.outside.insert_many([Stock(id=id, left=10 * id) for id in range(1, 5)])
        self.transaction = self.shop.new_client().begin_transaction()
        stocks = zkv.Database(Scope(None, lambda: self.transaction.store), "shop").collection("stocks", Stock)
        self.methods = stocks._methods if is_typed else stocks.raw._methods
        assert self.run(self.methods.count_documents({"_id": {"$in": [1, 2]}, "left": {"$mod": [10, 0]}})) == 2
        assert self.run(self.methods.find_one({"_id": 2}))
        assert self.run(self.methods.find_one({"left": 10}))
        self.run(self.methods.update_one({"_id": 1}, {"$inc": {"left": -1}}))

    def run(self, steps: Any) -> Any:
        return self.shop.run(with_requests(self.transaction.within(steps), lambda one: self.sent.append(one) or one))


def test_typed_transaction_has_the_round_trips_of_an_untyped_one() -> None:
    assert len(Sale().sent) == len(Sale(is_typed=False).sent)


def test_guards_do_not_conflict_with_writes_of_other_documents() -> None:
    sale = Sale()
    sale.outside.insert_many([Stock(id=0, left=0), Stock(id=99, left=99)])
    sale.outside.update_one({"id": 3}, {"$inc": {"left": 1}})
    sale.outside.delete_one({"id": 4})
    sale.shop.run(sale.transaction.commit())
    assert sale.outside.find_one({"id": 1}) == Stock(id=1, left=9)


def test_guard_conflicts_with_a_new_match_in_another_form() -> None:
    sale = Sale()
    sale.outside.raw.insert_one({"_id": 0, "left": "10"})
    with pytest.raises(WriteConflict):
        sale.shop.run(sale.transaction.commit())
