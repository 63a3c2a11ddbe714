"""Selections that cannot be restored whole are refused with the reason."""

import io

import pytest

from tests.backup.saved import saved
from zkv.backup.archives import FileArchive
from zkv.backup.restoring import check
from zkv.backup.selection import Selection
from zkv.core.formats.tables import is_of_gateways
from zkv.errors import InvalidRequest
from zkv.gateway.service import SETTINGS_TABLE


@pytest.mark.parametrize(
    ("selection", "reason"),
    [
        (Selection(apps=["shop"]), "no collection, job or result"),
        (Selection(new_name="a.b", apps=["shop"]), "name of an app"),
        (Selection(["documents"], apps=["shop"]), "all collections and apps"),
        (Selection(["missing"]), "no table missing.*default, orders"),
        (Selection([], ["shop.users"]), "no collection shop.users"),
        (Selection([], ["users"]), "DATABASE.COLLECTION"),
        (Selection([], ["shop.users"], "old"), "DATABASE.COLLECTION"),
        (Selection([], [], "new"), "one table"),
        (Selection(["default", "orders"], [], "new"), "one table"),
        (Selection(["orders"], [], ""), "name"),
        (Selection(["orders"], [], "redis-1"), "Redis database"),
        (Selection(["redis-1"], [], "redis-16"), "Redis database"),
        (Selection(["orders"], [], "documents"), "layout"),
        (Selection(["documents"], [], "old"), "--collection"),
        (Selection(["documents"], ["shop.users"]), "all collections"),
    ],
)
def test_selection_is_refused(selection: Selection, reason: str) -> None:
    with pytest.raises(InvalidRequest, match=reason):
        check(FileArchive("a", io.BytesIO(saved()), ()), selection, lambda rows: None, users=False)


def test_table_of_settings_keeps_its_name() -> None:
    assert is_of_gateways(SETTINGS_TABLE)
