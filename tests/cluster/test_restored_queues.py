"""The time of a queue does not jump ahead while its table is restored."""

from pathlib import Path

import pytest

from zkv import limits
from zkv.backup.restoring import Restore
from zkv.cli.main import run
from zkv.client.runners import run as run_steps
from zkv.core.client.queues.rows import QueueRows
from zkv.testing import Cluster

pytestmark = pytest.mark.cluster

AGE_MS = 86_400_000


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
        assert times_ms[0] >= AGE_MS
