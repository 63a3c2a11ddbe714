"""Reads of a pin pass few tombstones, and the ranges of one moment share a connection of SQLite."""

from contextlib import closing
from pathlib import Path
from unittest.mock import Mock

import pytest

from tests.core.shard.shards import Shard
from zkv import limits
from zkv.core.node.read_views.pinned_shard import PinnedShard
from zkv.core.shard.commands import Delete, Put
from zkv.core.shard.read_views.messages import ScanPinned
from zkv.storage.rocks import RocksEngine
from zkv.storage.sqlite import SqliteEngine

DELETED = [b"m%02d" % number for number in range(40)]


@pytest.mark.parametrize("later_row", [b"", None])
def test_reads_of_deleted_keys_pass_their_tombstones_once(tmp_path: Path, later_row: bytes | None) -> None:
    with closing(RocksEngine(tmp_path)) as engine:
        engine.apply({b"a": b"", **dict.fromkeys(DELETED), b"y": later_row})
        pinned = engine.pin(b"a", b"z")
        iterator = pinned._rows = Mock(wraps=pinned._rows)
        assert not [row for key in DELETED for row in pinned.scan(key, key + b"\0")]
        assert [call.args[0] for call in iterator.seek.mock_calls if call.args[0] in DELETED] == DELETED[:1]
        assert len(list(pinned.scan(b"x", b"z", reverse=True))) == (later_row is not None)
        assert iterator.key() != b"a"  # it has not passed the tombstones below the range


@pytest.mark.parametrize("reverse", [False, True])
def test_a_page_ends_after_many_tombstones(monkeypatch: pytest.MonkeyPatch, reverse: bool) -> None:
    monkeypatch.setattr(limits, "SCAN_TOMBSTONES", 1)
    shard = Shard()
    shard.write(1, *[Put(key, b"") for key in DELETED], *map(Delete, DELETED), Put(b"m07", b""), Put(b"z", b""))
    pinned = PinnedShard(shard.machine, shard.rows, shard.machine.applied)
    pages, resume = [], b""
    while resume or not pages:
        start, end = (b"", resume) if reverse else (resume, b"")
        page, _ = pinned.read_directly(ScanPinned(1, 1, 3, 1_000, 1, "n1", start, end, 10, reverse))
        pages.append([row[0] for row in page.rows])
        resume = page.resume
    assert (pages[::-1] if reverse else pages) == [[], [b"m07"], [], [], [], [b"z"]]


def test_pins_share_a_connection_until_the_next_write(tmp_path: Path) -> None:
    with closing(SqliteEngine(tmp_path)) as engine:
        first = engine.pin(b"a", b"b")
        assert engine.pin(b"b", b"c") is first
        engine.apply({b"b": b""})
        assert [len(list(one.scan(b"b", b"c"))) for one in (first, engine.pin(b"b", b"c"))] == [0, 1]
