"""Starts `zkv worker` for a module of this package, and reads its log."""

import subprocess
import sys
from contextlib import ExitStack
from pathlib import Path

WITHIN_S = 60
Worker = subprocess.Popen[str]


def start_worker(stack: ExitStack, target: str, *options: str, log: int | None = subprocess.PIPE) -> Worker:
    command = [sys.executable, "-m", "zkv", "worker", f"tests.worker.{target}", *options]
    worker = stack.enter_context(subprocess.Popen(command, stderr=log, text=True, cwd=Path(__file__).parents[2]))
    stack.callback(worker.kill)
    return worker


def ended(worker: Worker, status: int = 0) -> str:
    """Wait until the worker and all its descendants have closed their output."""
    log = worker.communicate(timeout=WITHIN_S)[1]
    assert worker.returncode == status, log
    return log


def logged(worker: Worker, text: str) -> None:
    assert worker.stderr is not None
    log = ""
    while text not in log:
        line = worker.stderr.readline()
        assert line, log
        log += line
