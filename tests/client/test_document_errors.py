"""The errors that callers of collections get are typed, and show values as people write them."""

from collections.abc import Callable
from dataclasses import dataclass
from datetime import UTC, datetime
from decimal import Decimal
from typing import Any
from uuid import UUID

import pytest

import zkv
from tests.client.memory_databases import blocking_database
from tests.documents.store.shop import USERS, Shop

ID = UUID("0ad9c1f2-7b1e-4c58-9d0a-3f6e5b4a2c10")
LONE = "a\ud800"


@dataclass
class Payment:
    id: UUID
    at: datetime
    amount: Decimal
    note: str


def test_errors_show_ids_dates_and_decimals() -> None:
    index = zkv.Index({"at": 1, "amount": 1, "note": 1}, unique=True)
    payments = blocking_database(Shop()).collection("payments", Payment, indexes=[index])
    at, note = datetime(2030, 1, 2, tzinfo=UTC), "n" * 300
    payments.insert_one(Payment(ID, at, Decimal("4.50"), note))
    with pytest.raises(zkv.DocumentError) as refused:
        payments.insert_one(Payment(ID, at, Decimal(1), ""))
    start = "E11000 duplicate key error collection: shop.payments index: _id_ dup key:"
    assert refused.value.what == f'{start} {{ _id: UUID("{ID}") }}'
    with pytest.raises(zkv.DocumentError, match=f'{{ at: 2030-01-02T00:00:00Z, amount: 4.50, note: "{note}" }}'):
        payments.insert_one(Payment(UUID(int=1), at, Decimal("4.50"), note))
    with pytest.raises(zkv.DocumentError, match=str(ID)):
        payments.raw.update_one({}, {"$inc": {"note": 1}})


@pytest.mark.parametrize("options", [{}, {"collation": {"locale": "en", "strength": 2}}])
@pytest.mark.parametrize(
    "call",
    [
        lambda users: users.find({"_id": LONE}, {"name": 1}).to_list(),
        lambda users: users.find_one({"_id": LONE}),
        lambda users: users.delete_one({"_id": LONE}),
        lambda users: users.aggregate([{"$project": {"n": {"$strLenBytes": LONE}}}]).to_list(),
    ],
)
def test_lone_surrogate_is_refused(options: dict[str, Any], call: Callable[[Any], object]) -> None:
    shop = Shop()
    shop.memory.run(shop.client.create_collection(USERS, options))
    shop.insert({"_id": "a"})
    with pytest.raises(zkv.DocumentError, match="surrogates") as refused:
        call(blocking_database(shop).users)
    assert (refused.value.code_name, refused.value.effect) == ("InvalidBSON", "none")
