"""After which exit statuses a process is restarted."""

import pytest

from zkv.exit_codes import Exit, may_restart


@pytest.mark.rule(4)
@pytest.mark.parametrize(
    ("status", "restarts"),
    [(0, False), (1, True), (2, False), (70, False), (78, False), (-9, True), (-11, True), (-15, True), (137, True)],
)
def test_only_crashes_are_restarted(status: int, restarts: bool) -> None:
    assert may_restart(status) == restarts


def test_storage_failure_has_documented_status() -> None:
    assert Exit.STORAGE == 70
