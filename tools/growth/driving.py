"""Drives a cluster: loads that run beside a measurement, and commands of `zkv`."""

import json
import signal
import subprocess
import sys
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from typing import Any

from zkv.testing import Cluster


@contextmanager
def repeating(work: Callable[[int], object], pause_s: float) -> Iterator[Callable[[], int]]:
    """Call `work` with 1, 2, 3 and so on in a thread during the block, and raise its error afterwards.

    Yields a function that ends the work sooner, and returns the number of calls.
    """
    done, pool = threading.Event(), ThreadPoolExecutor(1)

    def repeat() -> int:
        calls = 0
        while not done.wait(pause_s):
            calls += 1
            work(calls)
        return calls

    def stop() -> int:
        done.set()
        return running.result()

    running = pool.submit(repeat)
    try:
        yield stop
    finally:
        done.set()
        pool.shutdown(wait=False)  # after an error of the block, the work may never return
    stop()


def command_line(cluster: Cluster, *words: object) -> list[str]:
    """Return the arguments that run a command of `zkv` on this cluster."""
    return [sys.executable, "-m", "zkv", *map(str, words), "--address", cluster.address]


def follow_import(cluster: Cluster, source: str, stop_writer: Callable[[], int]) -> Any:
    """Import until the copy has caught up, stop the writer and then the import, as a user does. Returns the report."""
    command = command_line(cluster, "import", "--from", source, "--follow", "--json")
    previous = signal.signal(signal.SIGINT, signal.default_int_handler)  # a background job would pass on SIG_IGN
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True) as process:
        signal.signal(signal.SIGINT, previous)
        try:
            for line in process.stderr or ():
                print(line, end="", file=sys.stderr)
                if line.startswith("caught up"):
                    print(f"{stop_writer():,} rounds of the writer")
                    process.send_signal(signal.SIGINT)
            return json.loads("".join(process.stdout or ()))
        finally:
            process.kill()


def verify_import(cluster: Cluster, source: str) -> dict[str, Any]:
    """Return the report of `zkv import --verify`, with its exit code as `code`."""
    command = command_line(cluster, "import", "--from", source, "--verify", "--json")
    done = subprocess.run(command, stdout=subprocess.PIPE, timeout=1_800, check=False)
    return dict(json.loads(done.stdout), code=done.returncode)
