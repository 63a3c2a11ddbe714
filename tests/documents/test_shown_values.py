"""Messages show values as people write them."""

from datetime import date, datetime, timedelta, timezone
from decimal import Decimal
from uuid import UUID

import pytest
from bson import Binary, Decimal128, ObjectId

from zkv.documents.scalars.types import shown
from zkv.documents.values.keys import decoded_key, encode_key

ID = UUID("0ad9c1f2-7b1e-4c58-9d0a-3f6e5b4a2c10")
STORED = [
    (Binary.from_uuid(ID), f'UUID("{ID}")'),
    (datetime(2030, 1, 2, 3, 4, 5), "2030-01-02T03:04:05Z"),
    (datetime(1930, 1, 2, 3, 4, 5, 60_000), "1930-01-02T03:04:05.060Z"),
    (Decimal128("4.1"), "4.1"),
    (Decimal128("0.1"), "0.1"),
    (7, "7"),
    (ObjectId("a" * 24), f"ObjectId('{'a' * 24}')"),
]


@pytest.mark.parametrize(("value", "text"), STORED)
def test_stored_value_is_shown_alone_nested_and_from_its_key(value: object, text: str) -> None:
    assert shown(value) == shown(decoded_key(encode_key(value))) == text
    assert shown({"a": [value]}) == f"{{a: [ {text} ]}}"


def test_python_values_are_shown() -> None:
    values = [ID, Decimal("4.50"), date(2030, 1, 2), datetime(2030, 1, 2, tzinfo=timezone(timedelta(hours=2)))]
    assert shown(values) == f'[ UUID("{ID}"), 4.50, 2030-01-02, 2030-01-02T00:00:00+02:00 ]'
