"""A restored queue that is to be paused has no moment at which a worker can claim its jobs."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from zkv.backup.row_writer import RowWriter
from zkv.cli.main import run
from zkv.core.apps.queues.task_rows import TaskRows
from zkv.core.formats.queues import PAUSED, pause_key_of, plain_pause_key_of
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


@pytest.mark.parametrize("words", ["--replace", "--table documents", "--app shop --replace"])
def test_queue_that_the_backup_lacks_is_held(single: Cluster, tmp_path: Path, words: str) -> None:
    def mail() -> None: ...

    options = [str(tmp_path / "saved"), "--address", single.address]
    with single.client(timeout_s=30) as client:
        client.documents("shop").customers.insert_one({})
        assert run(["backup", *options]) == 0
        client.drop_table("documents")
        assert run(["restore", *options, *words.split(), "--pause-tasks"]) == 0
        shop = client.app("shop")
        shop.task(mail).enqueue()
        assert run_jobs(shop) == 0
        shop.resume("default")
        assert run_jobs(shop) == 1
        client.drop_table("documents")


@pytest.mark.slow
@pytest.mark.parametrize("words", [[], ["--replace"]])
def test_plain_queues_of_another_cluster_need_a_choice_and_wait(
    single: Cluster, tmp_path: Path, capsys: pytest.CaptureFixture[str], words: list[str]
) -> None:
    path, address = str(tmp_path / "saved"), ["--address", single.address]
    with Cluster(nodes=1) as production, production.client(timeout_s=30) as client:
        for queue in client.queue("mail"), client.app("shop").queue("mail"):
            queue.put("first")
            queue.put("second")
        assert run(["backup", path, "-t", "queues", "-t", "documents", "--address", production.address]) == 0
    assert run(["restore", path, *words, *address]) == 2
    assert "of shop, the queue mail" in capsys.readouterr().err
    assert run(["restore", path, *words, "--pause-tasks", *address]) == 0
    with single.client(timeout_s=30) as client:
        for queue, owner in (client.queue("mail"), []), (client.app("shop").queue("mail"), ["--app", "shop"]):
            assert (queue.claim(timeout_s=0), queue.counts().ready, sum(queue.counts())) == (None, 2, 2)
            assert run(["queues", *owner, *address]) == 0
            assert "queue mail is paused" in capsys.readouterr().err
            assert run(["queues", "resume", "mail", *owner, *address]) == 0
            assert queue.claim(timeout_s=10).value == "first"
        client.drop_table("queues")
        client.drop_table("documents")


def test_queue_of_a_running_worker_is_paused_although_the_backup_lacks_it(single: Cluster, tmp_path: Path) -> None:
    """Such a worker does not read the app's hold again."""

    def mail() -> None: ...

    options = [str(tmp_path / "saved"), "--address", single.address]
    with single.client(timeout_s=30) as client:
        client.documents("shop").customers.insert_one({})
        assert run(["backup", *options]) == 0
        shop = client.app("shop")
        shop.task(mail).enqueue()
        assert run(["restore", *options, "--replace", "--pause-tasks"]) == 0
        assert client.get(TaskRows("shop", "default").pause_key, table="documents") == PAUSED
        client.drop_table("documents")


def test_row_that_only_resembles_a_pause_is_no_queue() -> None:
    assert plain_pause_key_of(b"printer/ready/state", PAUSED) == b""
    assert plain_pause_key_of(b"mail/held/paused", PAUSED) == b"mail/held/paused"
