"""Makes small backups consist of parts, and observes the processes that share them."""

import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

import pytest

from zkv.backup import part_saving
from zkv.backup.processes import Processes

PART_BYTES = 50_000


def in_small_parts(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(part_saving, "PART_BYTES", PART_BYTES)


def counted_results(patch: pytest.MonkeyPatch) -> list[tuple[object, Any]]:
    """A list that gets each result of a task, with the connection of its process."""
    results, receive = [], Processes.receive

    def counting(self: Processes[Any], connection: Any) -> Any:
        if (result := receive(self, connection)) is not None:
            results.append((connection, result))
        return result

    patch.setattr(Processes, "receive", counting)
    return results


def begin_together(patch: pytest.MonkeyPatch) -> None:
    """Give out no second task until each process has done its first, whose imports take as long as many small ones."""
    begun, receive = [], Processes.receive

    def receiving(self: Processes[Any], connection: Any) -> Any:
        if (result := receive(self, connection)) is not None and self not in begun:
            begun.append(self)
            assert all(other.poll(60) for other in self._children if other is not connection)
        return result

    patch.setattr(Processes, "receive", receiving)


@contextmanager
def zkv_process(hook: str, *words: object) -> Iterator[subprocess.Popen[bytes]]:
    """Run a command with small parts in a process of its own, after the statements `hook`."""
    program = f"from zkv.backup import part_saving\npart_saving.PART_BYTES = {PART_BYTES}\n{hook}\n"
    program += "import sys\nfrom zkv.cli.main import run\nsys.exit(run(sys.argv[1:]))"
    with subprocess.Popen([sys.executable, "-c", program, *map(str, words)]) as process:
        try:
            yield process
        finally:
            process.kill()
