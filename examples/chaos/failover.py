"""A chaos script: `python failover.py` cuts off a leader and kills the next, while three threads write and read."""

import itertools
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

import zkv
from zkv.testing import Cluster, History


def load(history: History, name: str, done: threading.Event) -> None:
    for number in itertools.count():
        with suppress(zkv.Timeout, zkv.Unavailable):  # the history has recorded the error
            history.increment("visits")
            history.put("guest", f"{name} {number}")
            history.get("guest")
        if done.wait(0.02):
            return


def inject_faults(cluster: Cluster, history: History) -> None:
    history.increment("visits")
    leader = cluster.leader_of("visits")
    cluster.cut(leader, *cluster.names)  # only clients still reach it
    history.increment("visits")
    assert cluster.leader_of("visits") != leader
    cluster.heal()
    cluster.wait_until_whole(lag_max=100)

    leader = cluster.leader_of("visits")
    cluster.kill(leader)
    history.increment("visits")
    cluster.start(leader)


def main() -> None:
    with Cluster(links=True) as cluster, cluster.client(timeout_s=30) as client:
        history, done = History(client), threading.Event()
        with ThreadPoolExecutor() as pool:
            loads = [pool.submit(load, history, name, done) for name in ("ada", "bob", "eve")]
            try:
                inject_faults(cluster, history)
            finally:
                done.set()
        for one in loads:
            one.result()
        print(f"passed: {history.check()} calls")


if __name__ == "__main__":
    main()
