"""Tests of the load processes when one of them fails."""

import subprocess
import sys
from pathlib import Path

import pytest

from zkv.lab.chaos import load_processes
from zkv.lab.chaos.event_log import ChaosFailed
from zkv.lab.chaos.load import LoadSettings
from zkv.lab.chaos.run import history_of
from zkv.testing.checkers.history import Args, Call, Verb, to_lines

# Importing asyncio delays the end of the process after it was told to stop.
SLOW_TO_STOP = "import pathlib, sys; sys.stdin.read(); import asyncio; pathlib.Path(sys.argv[1]).write_text('whole')"


def test_other_histories_are_complete_after_one_failure(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def start(settings: LoadSettings, log: Path) -> "subprocess.Popen[bytes]":
        script = "raise SystemExit(9)" if settings.name == "p1" else SLOW_TO_STOP
        return subprocess.Popen([sys.executable, "-c", script, settings.history], stdin=subprocess.PIPE)

    monkeypatch.setattr(load_processes, "_start", start)
    histories = [tmp_path / "p1", tmp_path / "p2"]
    loads = [LoadSettings(path.name, [], [], str(path), 1, 1.0, 1, 0) for path in histories]
    with load_processes.LoadProcesses(loads, tmp_path) as load, pytest.raises(ChaosFailed, match="exit status 9"):
        load.stop()
    assert histories[1].read_text() == "whole"


def test_incomplete_last_line_is_ignored(tmp_path: Path) -> None:
    calls = [Call("p1.0", "hash/r", Verb.PUT, Args("x"), number, number + 1, effect="done") for number in range(3)]
    (tmp_path / "history-p1.jsonl").write_bytes(b"".join(to_lines(calls))[:-5])
    assert history_of(tmp_path) == calls[:2]
