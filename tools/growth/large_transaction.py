"""One transaction of 100,000 puts beside another client's gets: `python -m tools.growth.large_transaction`.

It runs once undisturbed, and once while the leader of its shard is killed. The reader is a process of its own, and
reads until all parts are applied.
"""

import argparse
import multiprocessing
import sys
import threading
import time
from multiprocessing.connection import Connection

import zkv
from tools.criteria import report
from zkv.core.client.admin import change_settings
from zkv.testing import Cluster

_TABLE = "bulk"
_OTHER_KEY = b"other"
_TIMEOUT_S = 60
_P99_S_MAX = 0.1
_KILL_AT = 0.4  # of the time that the undisturbed commit took
_KILLS_MAX = 5


def read_until_stopped(address: str, pipe: Connection) -> None:
    """Read a row of the same table until the pipe has a message. Sends the time of each read."""
    times: list[float] = []
    with zkv.Client(address, timeout_s=_TIMEOUT_S) as client:
        client.get(_OTHER_KEY, table=_TABLE)
        pipe.send(None)
        while not pipe.poll(0.002):
            began_s = time.monotonic()
            client.get(_OTHER_KEY, table=_TABLE)
            times.append(time.monotonic() - began_s)
    pipe.send(times)


def commit(client: zkv.Client, prefix: bytes, options: argparse.Namespace, kill: threading.Timer | None) -> str:
    """Commit the puts. Returns the effect: "done", "none" or "unknown"."""
    transaction, value = client.transaction(timeout_s=_TIMEOUT_S), bytes(options.value_bytes)
    for number in range(options.puts):
        transaction.put(b"%b%08d" % (prefix, number), value, table=_TABLE)
    if kill is not None:
        kill.start()
    try:
        transaction.commit()
    except zkv.ZkvError as error:
        print(f"the commit failed: {error}")
        return error.effect
    return "done"


def count(client: zkv.Client, prefix: bytes) -> int:
    """The rows of a transaction. The scan waits until all parts are applied."""
    return sum(1 for _ in client.scan(prefix=prefix, table=_TABLE))


def terms(client: zkv.Client) -> dict[int, int]:
    """The highest Raft term of each shard."""
    found: dict[int, int] = {}
    for statistics in client.status().values():
        shards = statistics.get("shards") if statistics is not None else None
        for shard, replica in shards.items() if isinstance(shards, dict) else ():
            found[int(shard)] = max(found.get(int(shard), 0), replica.get("term", 0))
    return found


def undisturbed(cluster: Cluster, client: zkv.Client, options: argparse.Namespace) -> tuple[float, dict[str, bool]]:
    """Returns the time of the commit, and the targets."""
    context = multiprocessing.get_context("spawn")
    pipe, readers_end = context.Pipe()
    reader = context.Process(target=read_until_stopped, args=(cluster.address, readers_end), daemon=True)
    reader.start()
    readers_end.close()
    pipe.recv()
    before, began_s = terms(client), time.monotonic()
    effect = commit(client, b"a", options, None)
    committed_s = time.monotonic() - began_s
    client.get(b"a%08d" % (options.puts - 1), table=_TABLE)
    applied_s = time.monotonic() - began_s
    pipe.send(None)
    times = sorted(pipe.recv())
    reader.join()
    rows, after = count(client, b"a"), terms(client)
    elections = sum(after.get(shard, term) - term for shard, term in before.items())
    p99_s = times[len(times) * 99 // 100]
    print(f"{options.puts} puts: committed after {committed_s:.2f} s, applied after {applied_s:.2f} s")
    return committed_s, {
        f"undisturbed: effect {effect}, {rows} rows": (effect, rows) == ("done", options.puts),
        f"{elections} elections": not elections,
        f"p99 of {len(times)} gets {p99_s * 1_000:.0f} ms, longest {times[-1] * 1_000:.0f} ms": p99_s < _P99_S_MAX,
    }


def with_kill(cluster: Cluster, client: zkv.Client, options: argparse.Namespace, after_s: float) -> dict[str, bool]:
    """Kill the leader of the commit's first key after this time. Returns the targets.

    If the commit ends before the kill, another one follows with half the time.
    """
    targets: dict[str, bool] = {}
    for attempt in range(_KILLS_MAX):
        prefix = b"b%d" % attempt
        leader = cluster.leader_of(b"%b%08d" % (prefix, 0), _TABLE)
        kill = threading.Timer(after_s / 2**attempt, cluster.kill, [leader])
        effect = commit(client, prefix, options, kill)
        was_amid = leader not in cluster.running()
        kill.join()
        rows = count(client, prefix)
        allowed = {"done": [options.puts], "none": [0], "unknown": [0, options.puts]}[effect]
        targets[f"with kill {attempt + 1}: effect {effect}, {rows} rows"] = rows in allowed
        if was_amid:
            break
        cluster.start(leader)
        cluster.wait_until_whole()
    return targets | {f"{leader} was killed before the commit ended": was_amid}


def main() -> int:
    """Run the benchmark. The exit code says whether all targets are met."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--puts", type=int, default=100_000)
    parser.add_argument("--value-bytes", type=int, default=100)
    parser.add_argument("--shards", type=int, default=1)
    options = parser.parse_args()
    with Cluster(nodes=3) as cluster, cluster.client(timeout_s=_TIMEOUT_S) as client:
        client.create_table(_TABLE, shards=options.shards)
        client.put(_OTHER_KEY, b"", table=_TABLE)
        client.ask(change_settings(balance=False)).result()  # a transfer of leadership would count as an election
        cluster.wait_until_whole()
        committed_s, targets = undisturbed(cluster, client, options)
        targets |= with_kill(cluster, client, options, _KILL_AT * committed_s)
    return report(targets)


if __name__ == "__main__":
    sys.exit(main())
