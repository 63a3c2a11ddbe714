"""A snapshot or a point has a committed transaction, also if it lacks the table of the commit record (rule 35)."""

import pytest

from tests.backup.simulated import Backup, put
from tests.core.client.large_commits import TABLE as STAGING
from zkv.core.client import admin
from zkv.core.client.steps import Steps, result_of
from zkv.core.client.transactions.snapshot_requests import SnapshotRequest, TableReader
from zkv.core.client.transactions.transaction import commit_request
from zkv.core.node.transactions.status_sender import StatusSender
from zkv.core.shard.commands import Delete, Put
from zkv.errors import Timeout, Unavailable

pytestmark = pytest.mark.interpreted

FINAL = "final"
MOVED = {b"order": b"paid"}


def snapshot_rows() -> Steps[dict[bytes, bytes]]:
    reader, rows = TableReader((yield from result_of(SnapshotRequest([FINAL]))), FINAL), {}
    while (request := reader.next_request()) is not None:
        reader.add_page(page := (yield from result_of(request)))
        rows |= {entry.key: entry.value for entry in page.entries}
    return rows


@pytest.fixture
def backup(monkeypatch: pytest.MonkeyPatch) -> Backup:
    """A row was moved from STAGING, which has the commit record. Until `monkeypatch.undo`, the write is prepared."""
    backup = Backup()
    backup.do(admin.create_table(FINAL, 7, shards=1, replicas=3), put("order", "paid", table=STAGING))
    backup.point()
    monkeypatch.setattr(StatusSender, "committed", lambda *_, **__: None)
    monkeypatch.setattr(StatusSender, "ask", lambda *_, **__: None)
    backup.do(commit_request((), [(STAGING, Delete(b"order")), (FINAL, Put(b"order", b"paid"))]))
    staging = backup.other.router.map_cache.map.tables_by_name[STAGING].table
    assert {held.table for table in backup.tables() for held in table.prepared.values()} == {staging}
    return backup


def test_commit_record_in_a_table_that_is_not_selected(backup: Backup) -> None:
    assert backup.run(snapshot_rows()) == MOVED


@pytest.mark.slow
def test_commit_record_in_a_table_that_is_being_dropped(backup: Backup, monkeypatch: pytest.MonkeyPatch) -> None:
    assert isinstance(backup.ask(admin.drop_table(STAGING), 7_000), Unavailable | Timeout)
    assert backup.run(snapshot_rows()) == MOVED
    point = backup.point()
    assert (backup.values(point, FINAL), backup.values(point, STAGING)) == (MOVED, {})
    monkeypatch.undo()
    backup.until(lambda: STAGING not in backup.other.router.map_cache.map.tables_by_name)
    assert backup.run(snapshot_rows()) == backup.values(backup.point(), FINAL) == MOVED
