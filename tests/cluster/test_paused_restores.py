"""A restored queue that is to be paused has no moment at which a worker can claim its jobs."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from zkv.backup.row_writer import RowWriter
from zkv.cli.main import run
from zkv.core.formats.queues import pause_key_of
from zkv.testing import Cluster, run_jobs

pytestmark = pytest.mark.cluster


@pytest.fixture(scope="module")
def single() -> Iterator[Cluster]:
    with Cluster(nodes=1) as cluster:
        yield cluster


@pytest.mark.parametrize("was_paused", [False, True])
@pytest.mark.parametrize("words", ["--table documents", "--replace", "--app shop --replace", "--app shop --as copy"])
def test_pause_precedes_the_restored_jobs(
    single: Cluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, words: str, was_paused: bool
) -> None:
    def mail() -> None: ...

    def checked_write(writer: RowWriter, table: str, rows: list) -> None:
        for row in rows:
            if b"/.ready/" in row.key:
                assert writer.staged_names or client.get(pause_key_of(row.key), table=table)
                checked.append(row)
        write(writer, table, rows)

    write, checked = RowWriter.write, []
    monkeypatch.setattr(RowWriter, "write", checked_write)
    options = [str(tmp_path / "saved"), "--address", single.address]
    with single.client(timeout_s=30) as client:
        shop = client.app("shop")
        shop.task(mail).enqueue()
        if was_paused:
            shop.pause("default")
        assert run(["backup", *options]) == 0
        if "--table" in words:
            client.drop_table("documents")
        assert run(["restore", *options, *words.split(), *([] if was_paused else ["--pause-tasks"])]) == 0
        restored = client.app("copy" if "--as" in words else "shop")
        restored.task(mail)
        assert (len(checked), run_jobs(restored)) == (1, 0)
        restored.resume("default")
        assert run_jobs(restored) == 1
        client.drop_table("documents")
