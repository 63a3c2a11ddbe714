"""A declared TTL index deletes documents, so a read builds it only if the read names it."""

from dataclasses import dataclass
from datetime import UTC, datetime
from typing import Any

import pytest

import zkv
from tests.client.models.memory_database import database
from tests.documents.store.shop import Shop


@dataclass
class Account:
    id: int
    plan: str = "free"
    seen: datetime | None = None


@pytest.fixture
def accounts() -> Any:
    return database(Shop()).collection("things", Account, indexes=[zkv.Index("seen", expireAfterSeconds=60), "plan"])


def test_only_a_write_builds_a_ttl_index(accounts: Any, caplog: pytest.LogCaptureFixture) -> None:
    accounts.raw.insert_one({"_id": 1, "seen": datetime(2020, 1, 1, tzinfo=UTC)})
    assert len(accounts.find().to_list()) == 1
    assert ("seen_1" in accounts.raw.index_information(), caplog.text) == (False, "")
    accounts.insert_one(Account(id=2))
    assert "seen_1" in accounts.raw.index_information()


def test_read_with_a_hint_builds_a_ttl_index(accounts: Any) -> None:
    accounts.raw.insert_one({"_id": 1})
    assert accounts.find().to_list() == accounts.find(hint="seen_1").to_list() == [Account(id=1)]


def test_page_with_a_hint_builds_a_ttl_index(accounts: Any) -> None:
    accounts.raw.insert_one({"_id": 1})
    assert accounts.find(hint="seen_1").page(5).items == [Account(id=1)]
