"""Measures what a rate limit does for four light users beside a heavy one, on a local cluster of three nodes.

    python -m tools.heavy_user [--seconds 8] [--requests 200]

It fails unless `zkv top` shows the heavy user with nine tenths of the requests, that user gets no error, and its limit
brings the median put of the others within twice that of a quiet cluster.
"""

import argparse
import json
import multiprocessing
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from multiprocessing.synchronize import Event
from statistics import median
from typing import Final

import zkv
from zkv.net.keys import CLIENT_FILE
from zkv.testing import Cluster

_LIGHT: Final = ("ann", "bob", "cyd", "dan")
_HEAVY: Final = "importer"
_PASSWORD: Final = "a-long-password"
_WRITERS: Final = 8
_PAUSE_S: Final = 0.02


def _command(cluster: Cluster, *words: str) -> str:
    line = [sys.executable, "-m", "zkv", *words, "--address", cluster.address, "--keys", str(cluster.keys)]
    return subprocess.run(line, input=_PASSWORD, stdout=subprocess.PIPE, text=True, check=True).stdout


def _target(cluster: Cluster, user: str) -> str:
    return f"zkv://{user}:{_PASSWORD}@{cluster.address}/?keys={cluster.data / CLIENT_FILE}"


def _write_heavily(target: str, started: Event, stop: Event) -> None:
    def write(writer: int) -> None:
        while not stop.is_set():
            client.mput({f"{writer}-{row}": bytes(1_000) for row in range(100)}, table="bulk")
            started.set()

    with zkv.connect(target, timeout_s=60) as client, ThreadPoolExecutor(_WRITERS) as pool:
        list(pool.map(write, range(_WRITERS)))


def _median_put_ms(clients: list[zkv.Client], seconds: float) -> float:
    def measure(client: zkv.Client) -> list[float]:
        times: list[float] = []
        while (began_s := time.monotonic()) < end_s:
            client.put(f"{id(client)}-{len(times) % 50}", b"value")
            times.append(time.monotonic() - began_s)
            time.sleep(_PAUSE_S)
        return times

    end_s = time.monotonic() + seconds
    with ThreadPoolExecutor(len(clients)) as pool:
        return 1_000 * median([one for times in pool.map(measure, clients) for one in times])


def main() -> None:
    """Run the command."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--seconds", type=float, default=8, help="length of each of the three measurements")
    parser.add_argument("--requests", default="200", help="the limit of the heavy user")
    options, context = parser.parse_args(), multiprocessing.get_context("spawn")
    with Cluster(nodes=3, secure=True) as cluster, ExitStack() as stack:
        stack.enter_context(cluster.client()).create_table("bulk")
        _command(cluster, "role", "grant", "writer", "write", "*")
        for user in (*_LIGHT, _HEAVY):
            _command(cluster, "user", "add", user, "--role", "writer")
        clients = [stack.enter_context(zkv.connect(_target(cluster, user))) for user in _LIGHT]
        quiet_ms = _median_put_ms(clients, options.seconds)
        started, stop = context.Event(), context.Event()
        heavy = context.Process(target=_write_heavily, args=(_target(cluster, _HEAVY), started, stop))
        heavy.start()
        stack.callback(heavy.join)
        stack.callback(stop.set)
        started.wait(60)
        loaded_ms = _median_put_ms(clients, options.seconds)
        first = json.loads(_command(cluster, "top", "--by", "user", "--json"))["load"][0]
        print(_command(cluster, "top"))
        _command(cluster, "user", "limit", _HEAVY, "--requests", options.requests)
        limited_ms = _median_put_ms(clients, options.seconds)
        print(_command(cluster, "top"))
    print(f"`zkv top` names {first['user']}, with {first['share']:.0%} of the requests")
    for name, put_ms in (("quiet", quiet_ms), ("without a limit", loaded_ms), ("with the limit", limited_ms)):
        print(f"median put, {name}: {put_ms:.2f} ms ({put_ms / quiet_ms:.2f} times)")
    if first["user"] != _HEAVY or first["share"] < 0.9 or heavy.exitcode or limited_ms > 2 * quiet_ms:
        sys.exit("failed")


if __name__ == "__main__":
    main()
