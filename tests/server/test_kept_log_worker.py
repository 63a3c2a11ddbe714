"""The kept log of a real store outlasts a restart, and is the first to go when the disk fills."""

from pathlib import Path
from unittest.mock import Mock

import pytest

from tests.core.node.kept_logs import keeping_trio
from zkv.core.multiraft.kept_log import KeptLog
from zkv.server.disk_space import CHECK_MS, when_space_allows
from zkv.server.store import Store
from zkv.storage.data_dir import DataDir
from zkv.storage.errors import DiskFull

ROOM = 100 << 30


def opened(path: Path) -> tuple[Store, KeptLog]:
    store, kept = Store(path, name="n1", role="node", engine="sqlite", threaded=False), KeptLog()
    store.kept.attach(kept, store.space.kept_bytes_max)
    return store, kept


@pytest.fixture
def path(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """The data directory of a stopped node that has kept some entries."""
    monkeypatch.setattr(DataDir, "free_bytes", lambda self: ROOM)
    store, kept = opened(tmp_path)
    with keeping_trio() as trio:
        trio.write(5)
        kept.keep(trio.replica(trio.second), 5)
    store.close()
    return tmp_path


def test_kept_log_is_deleted_before_writes_are_refused(path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    store, kept = opened(path)
    store.run_background_work(Mock(), CHECK_MS)
    assert kept.blocks
    monkeypatch.setattr(DataDir, "free_bytes", lambda self: store.space.reserve_bytes + (1 << 20))
    store.run_background_work(Mock(), 2 * CHECK_MS)
    assert not store.full
    store.close()
    assert not list(path.glob("log/*.kept"))


def test_start_without_space_deletes_the_kept_log_before_the_spare_file(path: Path) -> None:
    assert list(path.glob("log/*.kept"))
    when_space_allows(path, Mock(side_effect=[DiskFull("no space"), None]))
    assert not list(path.glob("log/*.kept"))
    assert (path / "spare").exists()
