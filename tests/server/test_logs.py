"""Levels and formats of the log, and the log of slow requests."""

import io
import json
import logging
import sys
from collections.abc import Iterator
from pathlib import Path
from threading import Thread

import pytest

from zkv import limits
from zkv.core.log_lines import warning
from zkv.net import machine
from zkv.server.audit import AuditLog
from zkv.server.logs import begin_logging, log, log_lines, report_left_out_lines
from zkv.server.slow_log import LINES_MAX, SlowLog

Captured = pytest.CaptureFixture[str]
FORGED = "2027-01-05T09:12:44.120Z INFO n1 node n2 joined"


@pytest.fixture(autouse=True)
def _own_logging(monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    monkeypatch.setattr(logging.root, "handlers", [])
    level = logging.root.level
    yield
    logging.root.setLevel(level)
    log.setLevel(logging.NOTSET)


@pytest.mark.parametrize(("level", "kept"), [("debug", 3), ("info", 2), ("warning", 1), ("error", 0)])
def test_level_selects_the_lines(capsys: Captured, monkeypatch: pytest.MonkeyPatch, level: str, kept: int) -> None:
    monkeypatch.setenv("ZKV_LOG_LEVEL", level)
    begin_logging("n%1")
    log_lines([warning("down"), "up"])
    log.debug("detail")
    logging.getLogger("asyncio").debug("of a library")
    lines = [line.partition("Z ")[2] for line in capsys.readouterr().err.splitlines()]
    assert lines == ["WARNING n%1 down", "INFO n%1 up", "DEBUG n%1 detail"][:kept]


@pytest.mark.parametrize("end", ["\n", "\r", "\x85", "\u2028", "\x1b[2K\x1b[G", "\ud800\n"])
def test_text_of_a_client_begins_no_line(capsys: Captured, end: str) -> None:
    begin_logging("n1", "info", "text")
    log.error("table %s", end + FORGED, exc_info=ValueError(end + FORGED))
    first, *rest = capsys.readouterr().err.splitlines()
    assert first.endswith(FORGED)
    assert all(line.isprintable() for line in [first, *rest])
    assert {line[:4] for line in rest} == {"    "}
    begin_logging("n1", "info", "json")
    log.error("table %s", end + FORGED, exc_info=ValueError("why"))
    (entry,) = map(json.loads, capsys.readouterr().err.splitlines())
    assert entry.pop("time").endswith("Z")
    assert entry == {
        "level": "ERROR",
        "process": "n1",
        "message": f"table {end}{FORGED}",
        "traceback": "ValueError: why",
    }


def test_thread_for_which_a_write_waits_can_log(monkeypatch: pytest.MonkeyPatch) -> None:
    class Waiting(io.StringIO):
        def write(self, text: str) -> int:
            if "caller" in text:
                thread = Thread(target=log.error, args=("finalizer",), daemon=True)
                thread.start()
                thread.join(10.0)
            return super().write(text)

    monkeypatch.setattr(sys, "stderr", stream := Waiting())
    begin_logging("n1", "info", "json")
    log.info("caller")
    assert [json.loads(line)["message"] for line in stream.getvalue().splitlines()] == ["finalizer", "caller"]


def test_slow_lines_are_limited_and_quote_their_texts(capsys: Captured, monkeypatch: pytest.MonkeyPatch) -> None:
    begin_logging("n1", "info", "json")
    slow = SlowLog()
    for now_s, count in ((5.0, LINES_MAX + 3), (6.0, 1)):
        monkeypatch.setattr(machine, "monotonic_s", lambda now_s=now_s: now_s)
        for _ in range(count):
            slow.write(1.5, table="a user=root", user="")
    *first, last = map(json.loads, capsys.readouterr().err.splitlines())
    assert len(first) == LINES_MAX
    assert last["message"] == 'slow request: duration_ms=1500 table="a user=root" omitted_before=3'
    assert (last["event"], last["duration_ms"], last["table"]) == ("slow request", 1500, "a user=root")


def test_lines_that_differ_in_numbers_are_limited_and_counted(
    capsys: Captured, monkeypatch: pytest.MonkeyPatch
) -> None:
    now_s, most = [0.0], limits.LOG_SIMILAR_LINES_MAX
    monkeypatch.setattr(machine, "monotonic_s", lambda: now_s[0])
    begin_logging("n1", "info", "json")
    refusals = [f"shard {n}: no split at {bytes([n])!r}: node{n % 3} lacks {n * 99:,} entries" for n in range(200)]
    log_lines([*refusals, "another line"])
    report_left_out_lines()
    now_s[0] += limits.LOG_PERIOD_S
    report_left_out_lines()
    *written, count = map(json.loads, capsys.readouterr().err.splitlines())
    assert [line["message"] for line in written] == [*refusals[:most], "another line"]
    assert (count["level"], count["left_out_lines"]) == ("INFO", 200 - most)
    assert count["message"].endswith(refusals[-1])
    log_lines(refusals[:1])
    assert json.loads(capsys.readouterr().err)["message"] == refusals[0]


def test_all_events_that_the_audit_log_cannot_write_are_logged(capsys: Captured, tmp_path: Path) -> None:
    begin_logging("n1", "info", "text")
    audit = AuditLog(path := tmp_path / "audit", "n1")
    path.unlink()
    path.mkdir()
    for number in range(100):
        audit.write("login", f"user{number}", "")
    audit.close()
    assert capsys.readouterr().err.count('"event": "login"') == 100
