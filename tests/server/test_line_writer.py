"""The queue before a log: it never stops its caller, counts what it drops, and delivers the last lines."""

import errno
import json
import os
import subprocess
import sys
from threading import Timer

import pytest

from tests.server.stalled_output import WITHIN_S, StalledOutput, full_pipe
from zkv import limits
from zkv.server import line_writer
from zkv.server.line_writer import LineWriter, write_all


def gap(count: int) -> bytes:
    return b"gap %d\n" % count


def test_stalled_output_loses_the_oldest_lines_and_gets_their_count(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "LOG_QUEUE_BYTES_MAX", 6)
    monkeypatch.setattr(line_writer, "CLOSE_S", WITHIN_S)
    output = StalledOutput()
    writer = LineWriter(output.write, gap)
    writer.put(b"first\n")
    assert output.is_waiting.wait(WITHIN_S)
    for number in range(10):
        writer.put(b"%d\n" % number)
    assert writer.dropped == 7
    output.flows.set()
    assert writer.close()
    assert output.written == b"first\ngap 7\n7\n8\n9\n"


def test_lines_that_cannot_be_written_are_counted_in_the_next_write(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(line_writer, "PATIENCE_S", WITHIN_S)
    written = []

    def write(lines: bytes) -> None:
        if b"lost" in lines:
            raise OSError(errno.ENOSPC, "full")
        written.append(lines)

    writer = LineWriter(write, gap)
    for lines in (b"lost\n", b"lost\nlost\n", b"kept\n", b"next\n"):
        writer.put(lines)
    assert (written, writer.dropped) == ([b"gap 3\nkept\n", b"next\n"], 3)
    writer.close()


def test_close_gives_up_on_a_stalled_output(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(line_writer, "CLOSE_S", 0.01)
    output = StalledOutput()
    writer = LineWriter(output.write, gap)
    writer.put(b"1\n")
    assert output.is_waiting.wait(WITHIN_S)
    writer.put(b"2\n")
    assert (writer.close(), writer.dropped) == (False, 2)
    output.flows.set()


def test_full_pipe_that_is_non_blocking_loses_nothing() -> None:
    with full_pipe() as (reader, writer):
        os.set_blocking(writer, False)
        emptying = Timer(0.02, os.read, (reader, 1 << 20))
        emptying.start()
        write_all(writer, b"line")
        emptying.join()
        assert os.read(reader, 1 << 20).endswith(b"line")


PROCESS = """
import os, signal, sys
from zkv import limits
from zkv.server import line_writer
from zkv.server.logs import begin_logging, dropped_log_lines, log
from zkv.server.run import run_to_end

limits.LOG_QUEUE_BYTES_MAX = 10_000
limits.LOG_SIMILAR_LINES_MAX = 200
line_writer.CLOSE_S, line_writer.PATIENCE_S = map(float, sys.argv[1:])
begin_logging("n1", "info", "json")
for number in range(200):
    log.info("line %d", number)
print(dropped_log_lines(), flush=True)
"""
ENDS = [("pass", 0, "line 199"), ("1 / 0", 1, "ZeroDivision"), ("run_to_end(lambda: 1 / 0)", 1, "ZeroDivision")]


def command(end: str, *, close_s: float, patience_s: float = 0.0) -> list[str]:
    return [sys.executable, "-c", PROCESS + end, str(close_s), str(patience_s)]


@pytest.mark.slow
@pytest.mark.parametrize(("end", "status"), [case[:2] for case in ENDS])
def test_unread_stderr_does_not_prevent_the_exit(end: str, status: int) -> None:
    with full_pipe() as (_, writer):
        ended = subprocess.run(command(end, close_s=0.01), stderr=writer, timeout=WITHIN_S, check=False)
    assert ended.returncode == status


@pytest.mark.slow
@pytest.mark.parametrize(("end", "last"), [case[::2] for case in ENDS])
def test_late_reader_gets_the_gap_and_the_last_lines(end: str, last: str) -> None:
    with full_pipe() as (reader, writer):
        process = subprocess.Popen(command(end, close_s=WITHIN_S), stdout=subprocess.PIPE, stderr=writer)
        output = open(os.dup(reader))  # noqa: SIM115  it outlives the writing end of this process
    with process, output:
        assert process.stdout is not None
        dropped = int(process.stdout.readline())
        lines = output.read().split("\n")
    entries = [json.loads(line) for line in lines if line.startswith("{")]
    stated = sum(entry.get("dropped_lines", 0) for entry in entries)
    assert 0 < dropped <= stated == 200 - sum(entry["message"].startswith("line") for entry in entries)
    assert last in lines[-2]


@pytest.mark.slow
def test_line_before_a_kill_arrives_while_the_reader_keeps_up() -> None:
    words = command("log.info('last'); os.kill(os.getpid(), signal.SIGKILL)", close_s=0, patience_s=WITHIN_S)
    ended = subprocess.run(words, capture_output=True, timeout=WITHIN_S, check=False)
    assert json.loads(ended.stderr.splitlines()[-1])["message"] == "last"
