"""A long list keeps few objects alive beside its models, because survivors make Python start full collections."""

import gc
from dataclasses import dataclass

from tests.client.models.memory_database import holding
from zkv.documents.methods import BATCH_DOCUMENTS


@dataclass
class Line:
    tags: list[str]


@dataclass
class Invoice:
    id: int
    account: int
    lines: list[Line]


def test_batch_waits_as_bytes() -> None:
    stored = {"account": 1, "lines": [{"tags": ["a"]}] * 3}
    invoices = holding(Invoice, *[stored] * BATCH_DOCUMENTS, indexes=["account"])
    invoices.find_one({"account": 1})
    before = len(gc.get_objects())
    cursor = invoices.find({"account": 1}, sort="account")
    assert next(cursor).id == 0
    assert len(gc.get_objects()) - before < 2 * BATCH_DOCUMENTS  # a decoded document has eight containers
