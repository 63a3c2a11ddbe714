"""A migration stores what a validator makes of a document, but nothing that the next run would change again."""

from dataclasses import dataclass
from datetime import date, datetime, timedelta
from time import time
from typing import Any

import pytest

import zkv
from zkv.client.models.form import ModelForm
from zkv.client.models.mapping import ModelMapping

PAST = datetime.fromisoformat("2020-01-01")
TODAY = date(2026, 5, 1)


@dataclass
class Login:
    password: str

    def __post_init__(self) -> None:
        self.password = f"hash of {self.password}"


@dataclass
class Note:
    saved: date

    def __post_init__(self) -> None:
        self.saved = TODAY


@dataclass
class Invoice:
    sent: date
    due: date
    saved: date
    notes: list[Note]

    def __post_init__(self) -> None:
        self.due, self.saved = self.sent + timedelta(30), TODAY


def migrated(model: type, document: dict[str, Any]) -> Any:
    return ModelForm(ModelMapping(model, "exact", "shop.things")).migrated(document)


def test_hash_is_not_hashed_again() -> None:
    with pytest.raises(zkv.CodecError, match="a read would return"):
        migrated(Login, {"_id": 1, "password": "hash of a"})


def test_derived_date_is_stored_and_timestamps_are_kept() -> None:
    stored = {"_id": 1, "sent": PAST, "due": PAST, "saved": PAST, "notes": [{"saved": PAST}]}
    assert migrated(Invoice, stored) == stored | {"due": PAST + timedelta(30)}


@pytest.mark.parametrize("form", [1, 1.0, 1_000, "%Y-%m-%dT%H:%M", "%d.%m.%Y", "%a, %d %b %Y %H:%M"])
def test_timestamp_in_a_number_or_a_text_is_kept(form: Any) -> None:
    @dataclass
    class Stamped:
        sent: Any
        copy: Any
        saved: Any

        def __post_init__(self) -> None:
            self.copy, self.saved = self.sent, now

    if isinstance(form, str):
        past, now = PAST.strftime(form), TODAY.strftime(form)
    else:
        past, now = 1_600_000_000 * form, int(time()) * form
    stored = {"_id": 1, "sent": now, "copy": past, "saved": past}
    assert migrated(Stamped, stored) == stored | {"copy": now}
