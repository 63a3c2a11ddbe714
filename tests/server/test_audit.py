"""The audit log: one JSON object a line, in a file that can be rotated and not be filled."""

import json
import os
from pathlib import Path
from random import Random

import pytest

from tests.server.stalled_output import WITHIN_S, StalledOutput
from zkv import limits
from zkv.core.protocol.client_access import AccessEvent, ClientAccess
from zkv.errors import StartError
from zkv.server import audit as audit_module
from zkv.server import line_writer
from zkv.server.audit import AuditLog


@pytest.fixture(autouse=True)
def _waits_for_the_thread(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(line_writer, "PATIENCE_S", WITHIN_S)
    monkeypatch.setattr(line_writer, "CLOSE_S", WITHIN_S)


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


def test_a_repeated_change_is_never_left_out(tmp_path: Path) -> None:
    log = AuditLog(tmp_path / "audit", "n1", clock=lambda: 0.0)
    for is_granted in True, False, True:
        log.write("login", "root", "", outcome="done")
        log.write("command", "root", "", command="ChangeGrant", is_granted=is_granted, outcome="done")
    log.close()
    assert [one.get("is_granted") for one in lines(tmp_path / "audit")] == [None, True, False, True]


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


def test_hanging_disk_stops_no_caller_and_its_gap_is_stated(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    disk = StalledOutput()
    monkeypatch.setattr(audit_module, "write_all", lambda file, data: disk.write(data))
    monkeypatch.setattr(line_writer, "PATIENCE_S", 0.0)
    monkeypatch.setattr(limits, "LOG_QUEUE_BYTES_MAX", 1)
    audit = AuditLog(tmp_path / "audit", "n1", clock=lambda: 0.0)
    for user in "abcde":
        audit.write("login", user, "")
        assert disk.is_waiting.wait(WITHIN_S)
    assert (audit.lost, caplog.text.count("lacks 1 events")) == (3, 1)
    disk.flows.set()
    audit.close()
    written = [
        (entry["event"], entry["user"] or entry["count"]) for entry in map(json.loads, disk.written.splitlines())
    ]
    assert written == [("login", "a"), ("events lost", 3), ("login", "e")]
    assert "lacks 2 events" in caplog.text


def test_event_that_cannot_be_written_goes_to_the_log(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    (folder := tmp_path / "logs").mkdir()
    audit = AuditLog(folder / "audit", "n1")
    folder.rename(tmp_path / "moved")
    audit.write("login", "ann", "")
    assert (audit.lost, '"event": "login", "user": "ann"' in caplog.text) == (1, True)
    folder.mkdir()
    audit.write("login", "bob", "")
    audit.close()
    assert [(entry["event"], entry.get("count")) for entry in lines(folder / "audit")] == [
        ("events lost", 1),
        ("login", None),
    ]


def test_events_beyond_those_that_one_turn_keeps_are_counted(tmp_path: Path) -> None:
    audit, clients = AuditLog(tmp_path / "audit", "n1", clock=lambda: 0.0), ClientAccess(Random(1), lambda: 0.0)
    for _ in range(1_005):
        clients.record(AccessEvent(b"", "refused", "ann", {}))
    for _ in range(2):
        audit.write_events(clients)
    audit.close()
    written = [(entry["event"], entry.get("count")) for entry in lines(tmp_path / "audit")]
    assert (written, audit.lost) == ([("events lost", 5), ("refused", None)], 5)
