"""Ctrl-C and SIGTERM end the commands about backups while S3 leaves a request without a reply."""

import signal
import subprocess
import sys
from collections.abc import Iterator

import pytest

from tests.backup.s3_mock import URL, MockS3, mock_s3  # noqa: F401
from tests.backup.saved import saved
from zkv.backup.names import named
from zkv.backup.s3_requests import deadline_s
from zkv.cli.options import INTERRUPTED
from zkv.testing import Cluster

pytestmark = pytest.mark.cluster


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    with Cluster(nodes=1) as running:
        yield running


def status_after_signal(storage: MockS3, number: int, *words: str) -> int:
    """The command must end long before the deadline of the request."""
    with subprocess.Popen(
        [sys.executable, "-m", "zkv", *words],
        stderr=subprocess.PIPE,
        text=True,
        preexec_fn=lambda: signal.signal(signal.SIGINT, signal.SIG_DFL),  # a background job inherits that it is ignored
    ) as process:
        try:
            assert storage.has_lost.wait(60)
            process.send_signal(number)
            assert "Traceback" not in process.communicate(timeout=deadline_s(0) / 2)[1]
        finally:
            process.kill()
    return process.returncode


def test_ctrl_c_ends_a_listing(mock_s3: MockS3) -> None:  # noqa: F811
    mock_s3.lose_first("list")
    assert status_after_signal(mock_s3, signal.SIGINT, "backups", "list", URL) == INTERRUPTED


def test_sigterm_ends_a_continuous_backup_whose_two_threads_wait(mock_s3: MockS3, cluster: Cluster) -> None:  # noqa: F811
    def is_second_full_backup_begun(operation: str, name: str) -> bool:
        return len([name for _, name in mock_s3.requests if named(name.removeprefix("zkv/"))]) > 1

    mock_s3.is_lost = is_second_full_backup_begun
    options = ("--every", "0.2s", "--full-every", "0.2s", "--address", cluster.address)
    assert status_after_signal(mock_s3, signal.SIGTERM, "backups", "follow", URL, *options) == 0


def test_first_ctrl_c_ends_a_restore_that_writes_rows(mock_s3: MockS3, cluster: Cluster) -> None:  # noqa: F811
    """The check reads the object in two ranges. The third read is that of the rows to write."""
    mock_s3.objects["zkv/a.zkv"] = saved(value_bytes=200_000)
    mock_s3.is_lost = lambda operation, name: mock_s3.count("get") > 2
    options = ("--table", "orders", "--address", cluster.address)
    assert status_after_signal(mock_s3, signal.SIGINT, "restore", f"{URL}a.zkv", *options) == INTERRUPTED
    with cluster.client() as client:
        assert "orders" in [table.name for table in client.shard_map().tables]
