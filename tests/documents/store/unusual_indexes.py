"""Indexes of each kind, among them those that zkv accepts and MongoDB refuses, and a model for them."""

from dataclasses import dataclass
from typing import Any

from zkv import Index


@dataclass
class Customer:
    country: str
    tax: str | None = None


BOTH: Any = [("country", 1), ("tax", 1)]
UNIQUE = {  # each refuses a second Customer("NO", "1"), and allows many Customer("NO")
    "optional": Index("tax", unique=True),
    "sparse": Index("tax", unique=True, sparse=True),
    "compound": Index(BOTH, unique=True, sparse=True),
    "partial": Index("tax", unique=True, partialFilterExpression={"country": "NO"}),
    "hashed": Index([("tax", "hashed")], unique=True, partialFilterExpression={"tax": {"$type": "string"}}),
    "region": Index("tax", unique=True, collation={"locale": "de_DE", "strength": 2}),
    "flags": Index("tax", unique="yes", sparse=None, hidden=1, expireAfterSeconds=None),
}
OTHERS = {
    "descending_id": Index([("_id", -1)]),
    "two_hashed": Index([("country", "hashed"), ("tax", "hashed")]),
    "one_hashed": Index([("country", "hashed"), ("tax", -1)]),
    "known_region": Index("country", collation={"locale": "en_US"}),
    "expiring": Index("country", expireAfterSeconds=60, hidden=True),
    "text": Index([("country", "text")], default_language="german"),
    "wildcard": Index([("$**", 1)]),
    "sphere": Index([("tax", "2dsphere")], partialFilterExpression={"country": "XX"}),
    "flat": Index([("tax", "2d")], partialFilterExpression={"country": "XX"}),
}
DECLARED = UNIQUE | OTHERS


def fill(customers: Any) -> None:
    """Insert two Nones, so that a unique index leaves them out and gets its companion."""
    for tax in ("1", None, None):
        customers.insert_one(Customer("NO", tax))
    assert customers.count_documents({"tax": None}) == 2
