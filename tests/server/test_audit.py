"""The audit log: one JSON object a line, in a file that can be rotated and not be filled."""

import json
import os
from pathlib import Path

import pytest

from zkv.errors import StartError
from zkv.server.audit import AuditLog


def lines(path: Path) -> list[dict[str, object]]:
    return [json.loads(line) for line in path.read_text().splitlines()]


def test_events_are_json_lines_that_only_the_owner_reads(tmp_path: Path) -> None:
    log = AuditLog(tmp_path / "audit", "n1")
    log.write("refused", "ann", "10.0.0.9", right="read", table="100% new\nline")
    log.write("command", "", "", command="DropTable")
    log.close()
    first, second = lines(tmp_path / "audit")
    assert str(first.pop("time")).endswith("+00:00")
    fields = {"right": "read", "table": "100% new\nline"}
    assert first == {"process": "n1", "event": "refused", "user": "ann", "source": "10.0.0.9", **fields}
    assert second["user"] is None
    assert (tmp_path / "audit").stat().st_mode & 0o777 == 0o600


def test_a_repeated_event_is_written_once_a_second_also_after_a_rotation(tmp_path: Path) -> None:
    now_s = [0.0]
    log = AuditLog(tmp_path / "audit", "n1", clock=lambda: now_s[0])
    for _ in range(100):
        log.write("refused", "ann", "")
        log.write("refused", "bob", "")
    assert len(lines(tmp_path / "audit")) == 2
    (tmp_path / "audit").rename(tmp_path / "audit.1")
    now_s[0] = 1.0
    log.write("refused", "ann", "")
    assert len(lines(tmp_path / "audit")) == 1
    log.close()


def test_an_unwritable_file_ends_the_start(tmp_path: Path) -> None:
    with pytest.raises(StartError, match="cannot write the audit log"):
        AuditLog(tmp_path / "missing" / "audit", "n1")


@pytest.mark.parametrize("letter", ["x", "\N{GRINNING FACE}"])
def test_long_names_are_cut_and_a_rotated_log_stays_private(tmp_path: Path, letter: str) -> None:
    before = os.umask(0o022)
    try:
        audit = AuditLog(path := tmp_path / "audit.log", "n1")
        path.rename(tmp_path / "audit.log.1")
        audit.write("refused", letter * 60_000, "10.0.0.1", table=letter * 60_000)
        audit.close()
    finally:
        os.umask(before)
    assert json.loads(path.read_text())["user"].endswith(f"{letter}...")
    assert path.stat().st_size < 1_000
    assert [one.stat().st_mode & 0o777 for one in tmp_path.iterdir()] == [0o600, 0o600]
