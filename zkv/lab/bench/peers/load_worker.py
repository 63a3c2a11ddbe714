"""A load process for etcd or Redis: `python -m zkv.lab.bench.peers.load_worker TASK`. Same protocol as zkv's own."""

import asyncio
import sys

import msgspec

from zkv.lab.bench.load_worker import send_line
from zkv.lab.bench.peers import etcd, redis_cluster
from zkv.lab.bench.peers.store_process import PeerTask
from zkv.lab.bench.plan import Outcome


def run(task: PeerTask) -> Outcome:
    """Run the task's load against etcd or Redis, as its `protocol` says, and return the statistics."""
    if task.protocol == "etcd":
        return asyncio.run(etcd.load(task.addresses, task.plan))
    return redis_cluster.load(task.addresses, task.plan)


if __name__ == "__main__":
    send_line(msgspec.json.encode(run(msgspec.json.decode(sys.argv[1], type=PeerTask))).decode())
