"""Keys and ranges of a snapshot are read directly from a simulated cluster (rule 35)."""

from random import Random

import pytest

from tests.backup.simulated import Backup, put
from tests.core.client.large_commits import ROWS, TABLE
from zkv import limits
from zkv.core.client import admin
from zkv.core.client import operations as op
from zkv.core.client.large_values.uploads import Upload
from zkv.core.client.steps import Steps
from zkv.core.client.transactions.open_snapshot import OpenSnapshot
from zkv.core.client.transactions.snapshot_requests import DirectRequest, PinnedWindow, SnapshotRequest
from zkv.core.node.transactions.status_sender import StatusSender
from zkv.core.shard.commands import Delete, Put
from zkv.errors import SnapshotGone
from zkv.lab.sim.direct_reads import compare_direct_reads, read_directly

pytestmark = pytest.mark.slow


@pytest.fixture
def site() -> Backup:
    return Backup()


def values(site: Backup, snapshot: OpenSnapshot, *absent: bytes) -> dict[bytes, object]:
    """All rows, which scans in both directions and reads of keys must agree on."""
    found = {}
    for pin in snapshot.tables[TABLE][1]:
        rows = site.run(read_directly(snapshot, pin, PinnedWindow(b"", b"", 7, False)))
        assert site.run(read_directly(snapshot, pin, PinnedWindow(b"", b"", 7, True))) == rows[::-1]
        assert site.run(read_directly(snapshot, pin, [b"none", *absent, *[row[0] for row in rows]])) == rows
        found |= {key: value for key, _, value in rows}
    return found


def test_pins_outlast_merges_and_splits(site: Backup) -> None:
    site.do(op.mput(ROWS, table=TABLE))
    before = site.ask(SnapshotRequest([TABLE]))
    site.do(admin.merge_shards(TABLE, b"r"))
    merged = site.ask(SnapshotRequest([TABLE]))
    site.do(admin.split_table(TABLE, b"b"), op.mput(dict.fromkeys([b"c", *ROWS], b"new"), table=TABLE))
    assert values(site, before, b"c") == values(site, merged, b"c") == ROWS
    site.run(compare_direct_reads(merged, TABLE, Random(1), 0))


def test_expired_rows_and_pieces_are_hidden(site: Backup, monkeypatch: pytest.MonkeyPatch) -> None:
    def upload() -> Steps[object]:
        pieces = Upload("b", table=TABLE, piece_bytes=100)
        yield from pieces.write(b"1" * 950)
        yield op.put("b", (yield from pieces.finish()), table=TABLE)

    site.run(upload())
    site.do(put("a", ttl_s=3), put("c"), put("d", ttl_s=0.99))
    site.pass_s(1)
    snapshot = site.ask(SnapshotRequest([TABLE]))
    site.pass_s(3)
    monkeypatch.setattr(limits, "SCAN_PAGE_BYTES_MAX", 20)
    found = values(site, snapshot, b"d")
    assert (found.pop(b"b").size, found) == (950, {b"a": b"v", b"c": b"v"})


@pytest.mark.rule(35)
def test_prefix_pins_other_shards_only_for_a_commit_record(site: Backup, monkeypatch: pytest.MonkeyPatch) -> None:
    site.do(*[put(key) for key in ("a2", "a3", "t2", "t3")])
    assert list(values(site, site.ask(SnapshotRequest([TABLE], prefix=b"t")))) == [b"t2", b"t3"]
    monkeypatch.setattr(StatusSender, "committed", lambda *_, **__: None)
    monkeypatch.setattr(StatusSender, "ask", lambda *_, **__: None)
    site.commit([*[Put(key, b"new") for key in (b"a1", b"a4", b"t1", b"t4")], Delete(b"a2"), Delete(b"t2")])
    assert any(table.prepared for table in site.tables())
    for prefix in (b"a", b"t"):
        found = values(site, site.ask(SnapshotRequest([TABLE], prefix=prefix)), prefix + b"2")
        assert [found.get(prefix + b"%d" % number) for number in (1, 2, 3, 4)] == [b"new", None, b"v", b"new"]


def test_restarted_node_returns_no_rows(site: Backup) -> None:
    snapshot = site.ask(SnapshotRequest([TABLE]))
    pin = snapshot.tables[TABLE][1][0]
    node = next(node for node in site.cluster.nodes if node.name == pin.node)
    node.kill()
    node.start()
    assert isinstance(site.ask(DirectRequest(snapshot.number, pin, [b"a"])), SnapshotGone)
