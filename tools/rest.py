"""Measures the CPU time and the wake-ups of a local cluster that has no requests. Needs Linux.

    python -m tools.rest                          # this checkout, a minute after the last request
    python -m tools.rest --checkout ../older      # another one, with the same interpreter
    python -m tools.rest --after 10 --threads     # sooner, and with a row for each thread

It runs the processes of `zkv up`, but the gateway gets unused ports in place of the usual ones. Each protocol serves a
client first. A wake-up is a voluntary context switch.
"""

import argparse
import os
import signal
import subprocess
import sys
import tempfile
import time
import urllib.request
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import NamedTuple

import pymongo
import redis

from zkv.local.cluster import HOST, LocalCluster, restarted
from zkv.local.ports import is_free
from zkv.testing.ports import ClaimedPorts

_LISTENERS = {"http": (80,), "redis": (81,), "mongo": (82, 83, 84), "mongos": (85,), "course": (86, 87, 88)}  # offsets
_START_S = 60.0


class Use(NamedTuple):
    """What a thread has used since its start."""

    cpu_s: float
    wake_ups: int


def main() -> None:
    """Run the command line."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--checkout", type=Path, default=Path(__file__).parents[1])
    parser.add_argument("--after", type=float, default=60.0, help="seconds from the last request to the measurement")
    parser.add_argument("--seconds", type=float, default=20.0, help="length of the measurement")
    parser.add_argument("--threads", action="store_true")
    options = parser.parse_args()
    with _cluster(options.checkout.resolve()) as (port, roots):
        _use_each_protocol(port)
        time.sleep(options.after)
        before = _threads(roots)
        time.sleep(options.seconds)
        after = _threads(roots)
    rows: dict[str, Use] = {}
    for (process, thread, number), use in after.items():
        earlier = before.get((process, thread, number), Use(0.0, 0))
        for name in (f"{process}: {thread}" if options.threads else process, "total"):
            row = rows.get(name, Use(0.0, 0))
            rows[name] = Use(row.cpu_s + use.cpu_s - earlier.cpu_s, row.wake_ups + use.wake_ups - earlier.wake_ups)
    print(f"{'':32}{'% of a core':>12}{'wake-ups/s':>12}")
    for name, row in sorted(rows.items()):
        if row.wake_ups:
            print(f"{name:32}{100 * row.cpu_s / options.seconds:12.2f}{row.wake_ups / options.seconds:12.1f}")


@contextmanager
def _cluster(checkout: Path) -> Iterator[tuple[int, list[int]]]:
    """Yield the first port, and the ids of the processes from which all others descend."""
    offsets = (*LocalCluster(0).ports[1:], *(offset for some in _LISTENERS.values() for offset in some))
    with ExitStack() as stack:
        port = stack.enter_context(ClaimedPorts(1, beside=offsets)).ports[0]
        data = stack.enter_context(tempfile.TemporaryDirectory(prefix="zkv-rest-"))
        listen = [f"--{name}={HOST}:{port + offset}" for name, some in _LISTENERS.items() for offset in some]
        up = [sys.executable, "-m", "zkv", "up", "--no-gateway", "--data", data, "--port", str(port)]
        gateway = restarted("gateway", ["gateway", "--address", f"{HOST}:{port}", *listen])
        environment = os.environ | {
            "PYTHONPATH": os.pathsep.join(filter(None, [str(checkout), os.getenv("PYTHONPATH")]))
        }
        roots = []
        for command in (up, gateway):
            process = subprocess.Popen(
                command, cwd=data, env=environment, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL
            )
            stack.callback(process.wait)
            stack.callback(process.send_signal, signal.SIGTERM)
            roots.append(process.pid)
        end_s = time.monotonic() + _START_S
        while is_free(port + _LISTENERS["course"][-1], HOST):
            if time.monotonic() > end_s:
                raise SystemExit(f"the cluster of {checkout} has not started within {_START_S:g} s")
            time.sleep(0.2)
        yield port, roots


def _use_each_protocol(port: int) -> None:
    with redis.Redis(HOST, port + _LISTENERS["redis"][0]) as cache:
        cache.set("greeting", "hello")
        cache.execute_command("EVAL", "return 1", 0)  # starts a worker for scripts
    with pymongo.MongoClient[dict[str, int]](HOST, port + _LISTENERS["mongos"][0]) as documents:
        documents.test.users.insert_one({"a": 1})
    urllib.request.urlopen(f"http://{HOST}:{port + _LISTENERS['http'][0]}/v1/tables").close()


def _threads(pids: Sequence[int]) -> dict[tuple[str, str, int], Use]:
    """The threads of these processes and their descendants, by process name, thread name and id."""
    found = {}
    for pid in pids:
        process = _name(Path(f"/proc/{pid}/cmdline").read_text().split("\0"))
        for task in Path(f"/proc/{pid}/task").iterdir():
            status = dict(line.split(":\t", 1) for line in (task / "status").read_text().splitlines() if ":\t" in line)
            use = Use(int((task / "schedstat").read_text().split()[0]) / 1e9, int(status["voluntary_ctxt_switches"]))
            found[process, "main" if task.name == str(pid) else status["Name"], int(task.name)] = use
            found |= _threads([int(child) for child in (task / "children").read_text().split()])
    return found


def _name(words: Sequence[str]) -> str:
    if words[2] != "zkv":
        return Path(words[2]).stem if words[2].endswith(".py") else words[2].rpartition(".")[2]
    return words[words.index("--id") + 1] if "--id" in words else words[3]


if __name__ == "__main__":
    main()
