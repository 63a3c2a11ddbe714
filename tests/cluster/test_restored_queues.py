"""The time of a queue does not jump ahead while its table is restored."""

from pathlib import Path

import pytest

from zkv import limits
from zkv.backup.format import ArchivedTable
from zkv.backup.restoring import Restore
from zkv.cli.main import run
from zkv.client.runners import run as run_steps
from zkv.core.apps.queues.rows import QueueRows, Record
from zkv.testing import Cluster

pytestmark = pytest.mark.cluster

HOUR_MS = 3_600_000
AGE_MS = 24 * HOUR_MS


def test_delay_that_begins_before_the_rows_arrive_counts_from_the_saved_time(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    with Cluster(nodes=1) as cluster, cluster.client(timeout_s=30) as client:
        client.create_table("work", "range", delimiter="/")
        client.put("mail/clock", b"", table="work", ttl_s=(limits.TTL_MS_MAX - AGE_MS) / 1_000)
        path, address = str(tmp_path / "work.zkv"), ["--address", cluster.address]
        assert run(["backup", path, "--table", "work", *address]) == 0
        prepare, times_ms = Restore.prepare_tables, []

        def prepare_and_read_the_time(restore: Restore) -> None:
            prepare(restore)
            times_ms.append(run_steps(client.ask, QueueRows("work", "mail").now_ms(), 30))

        monkeypatch.setattr(Restore, "prepare_tables", prepare_and_read_the_time)
        assert run(["restore", path, "--replace", *address]) == 0
        times_ms.append(run_steps(client.ask, QueueRows("work", "mail").now_ms(), 30))
        client.drop_table("work")
        assert run(["restore", path, *address]) == 0
        assert min(times_ms) >= AGE_MS


def test_job_that_is_delayed_right_after_the_creation_of_its_table_keeps_its_delay(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    rows = QueueRows("work", "mail")
    with Cluster(nodes=1) as cluster, cluster.client(timeout_s=30) as client:

        def delay(job_id: str, delay_ms: int) -> None:
            (put,) = run_steps(client.ask, rows.enqueue(Record(job_id), delay_ms), 30)
            client.put(put.key, put.value, table="work")

        client.create_table("work", "range", delimiter="/")
        client.put("mail/clock", b"", table="work", ttl_s=(limits.TTL_MS_MAX - AGE_MS) / 1_000)
        client.put(rows.timed_key(1, "overdue"), Record("overdue").encode(), table="work")
        delay("saved", 2 * HOUR_MS)
        path, address = str(tmp_path / "work.zkv"), ["--address", cluster.address]
        assert run(["backup", path, "--table", "work", *address]) == 0
        client.drop_table("work")
        create = Restore._create

        def create_and_delay(restore: Restore, table: ArchivedTable) -> None:
            create(restore, table)
            delay("new", HOUR_MS)

        monkeypatch.setattr(Restore, "_create", create_and_delay)
        assert run(["restore", path, *address]) == 0
        now_ms = run_steps(client.ask, rows.now_ms(), 30)
        timed = client.scan(table="work", prefix=rows.timed.start)
        hours = {rows.record((key, 0, value)).id: max(rows.due_ms(key) - now_ms, 0) / HOUR_MS for key, value in timed}
        assert hours == pytest.approx({"overdue": 0, "new": 1, "saved": 2}, abs=0.1)


def test_job_that_is_put_right_after_the_creation_of_its_table_is_not_replaced_by_a_saved_one(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    path, saved = str(tmp_path / "work.zkv"), [f"saved {number}" for number in range(5)]
    with Cluster(nodes=1) as cluster, cluster.client(timeout_s=30) as client:
        for body in saved:
            client.queue("mail", table="work").put(body)
        assert run(["backup", path, "--table", "work", "--address", cluster.address]) == 0
    with Cluster(nodes=1) as cluster, cluster.client(timeout_s=30) as client:  # its versions begin at 1 again
        create, queue = Restore._create, client.queue("mail", table="work")

        def create_and_put(restore: Restore, table: ArchivedTable) -> None:
            create(restore, table)
            queue.put("new")

        monkeypatch.setattr(Restore, "_create", create_and_put)
        assert run(["restore", path, "--run-tasks", "--address", cluster.address]) == 0
        records = [
            QueueRows("work", "mail").record((key, 0, value))
            for key, value in client.scan(prefix="mail/ready/", table="work")
        ]
        bodies = client.table("work", codec="json")
        assert [bodies.get(f"mail/body/{record.id}") for record in records] == ["new", *saved]
