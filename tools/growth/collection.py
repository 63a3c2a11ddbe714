"""A collection with a unique index grows on five nodes, under kills: `python -m tools.growth.collection`.

Writers insert and update through two gateways that answer as mongos, while nodes and gateways are killed in turn. At
the end each node must have a part, `validate` must find nothing, both gateways must have shared the writes, and each
acknowledged document must be there with its content and its update.
"""

import argparse
import sys
import time
from collections import Counter
from concurrent.futures import FIRST_COMPLETED, ThreadPoolExecutor, wait
from itertools import cycle
from random import Random
from typing import Any, Final

import pymongo
from pymongo import monitoring
from pymongo.collection import Collection
from pymongo.errors import BulkWriteError, DuplicateKeyError, PyMongoError

import zkv
from tools.criteria import report
from zkv.client.documents.blocking import environment, run
from zkv.core.client import admin
from zkv.documents.store.document_store import DocumentStore
from zkv.documents.store.layout.collection import Namespace
from zkv.limits import EARLY_SPLIT_BYTES, SPLIT_BYTES_MIN
from zkv.testing import Cluster

_NODES: Final = 5
_WRITERS: Final = 4
_BATCH: Final = 25
_DUPLICATE: Final = 11000
_PATIENCE_S: Final = 300.0
_VICTIMS: Final = ("gateway1", "node1", "node2", "gateway2", "node3", "node4", "node5")

Users = Collection[dict[str, Any]]


class Inserts(monitoring.CommandListener):
    """Counts the answered inserts by gateway."""

    def __init__(self) -> None:
        self.counts: Counter[object] = Counter()

    def started(self, event: monitoring.CommandStartedEvent) -> None:
        """Only answers count."""

    def failed(self, event: monitoring.CommandFailedEvent) -> None:
        """Only answers count."""

    def succeeded(self, event: monitoring.CommandSucceededEvent) -> None:
        """Count an insert."""
        if event.command_name == "insert":
            self.counts[event.connection_id] += 1


def _document(number: int, size: int) -> dict[str, Any]:
    return {"_id": number, "mail": f"{number * 2654435761 % 2**32:x}", "data": Random(number).randbytes(size)}


def _write(users: Users, numbers: range, size: int) -> None:
    """Insert documents and update the first, until both are acknowledged. An earlier attempt may have inserted some."""
    deadline, is_repeated = time.monotonic() + _PATIENCE_S, False
    while True:
        try:
            try:
                users.insert_many([_document(number, size) for number in numbers], ordered=False)
            except BulkWriteError as error:
                if not is_repeated or {one["code"] for one in error.details["writeErrors"]} != {_DUPLICATE}:
                    raise
            users.update_one({"_id": numbers[0]}, {"$set": {"seen": True}})
            return
        except PyMongoError as error:
            print(f"repeated after: {str(error)[:200]}", flush=True)
            is_repeated = True
            if time.monotonic() > deadline:
                raise


def _grow(cluster: Cluster, users: Users, count: int, options: argparse.Namespace) -> int:
    """Write all documents. Returns the number of kills."""
    kills, victims = 0, cycle(_VICTIMS)
    with ThreadPoolExecutor(_WRITERS) as pool:
        batches = [range(first, min(first + _BATCH, count)) for first in range(0, count, _BATCH)]
        writes = [pool.submit(_write, users, batch, options.document_bytes) for batch in batches]
        running = wait(writes, return_when=FIRST_COMPLETED).not_done  # so that a fast run has a kill too
        while running:
            cluster.kill(victim := next(victims))
            cluster.start(victim)
            kills += 1
            running = wait(running, timeout=options.kill_every_s).not_done
        for write in writes:
            write.result()
    return kills


def _holders(client: zkv.Client, within_s: float) -> Counter[str]:
    """The documents on each node, as soon as they are spread."""
    deadline = time.monotonic() + within_s
    while True:
        held: Counter[str] = Counter()
        parts = run(client.ask, DocumentStore(environment).distribution(Namespace("growth", "users")))
        for part in parts:
            held += Counter(dict.fromkeys(part.nodes, part.documents))
        if _is_spread(held) or time.monotonic() > deadline:
            print(f"{len(parts)} shards")
            return held
        time.sleep(10.0)


def _is_spread(held: Counter[str]) -> bool:
    """Whether each node has at least a third of its fair share."""
    return len(held) == _NODES and 3 * _NODES * min(held.values()) >= held.total()


def _refuses_duplicate(users: Users) -> bool:
    try:
        users.insert_one(_document(0, 0) | {"_id": -1})
    except DuplicateKeyError:
        return True
    return False


def _is_right(found: dict[str, Any], size: int) -> bool:
    return found == _document(found["_id"], size) | ({} if found["_id"] % _BATCH else {"seen": True})


def main() -> int:
    """Run it. The exit code says whether all targets are met."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--megabytes", type=int, default=1_000, help="below 1000, shards are smaller in proportion")
    parser.add_argument("--document-bytes", type=int, default=16_000)
    parser.add_argument("--kill-every-s", type=float, default=20.0)
    parser.add_argument("--within-s", type=float, default=240.0, help="for the balancer, after the last write")
    options = parser.parse_args()
    count, inserts = options.megabytes * 10**6 // options.document_bytes, Inserts()
    with Cluster(_NODES, gateways=2) as cluster, cluster.client(timeout_s=30.0) as client:
        split_bytes = EARLY_SPLIT_BYTES * min(options.megabytes, 1_000) // 1_000
        client.ask(admin.set_split_size(max(split_bytes, SPLIT_BYTES_MIN))).result()
        client.ask(admin.set_gathering(is_on=False)).result()  # the nodes stand for separate machines
        mongo: pymongo.MongoClient[dict[str, Any]]
        with pymongo.MongoClient(
            cluster.mongos_uri, event_listeners=[inserts], heartbeatFrequencyMS=500, localThresholdMS=1_000
        ) as mongo:
            users: Users = mongo["growth"]["users"]
            users.create_index("mail", unique=True)
            kills = _grow(cluster, users, count, options)
            held, shares = _holders(client, options.within_s), sorted(inserts.counts.values())
            right = len({found["_id"] for found in users.find() if _is_right(found, options.document_bytes)})
            checked = mongo["growth"].command("validate", "users")
            targets = {
                f"documents by node: {dict(held)}": _is_spread(held),
                f"inserts by gateway: {shares}": len(shares) == 2 and 4 * shares[0] >= sum(shares),
                f"{right} of {count} documents are right after {kills} kills": right == count and kills > 0,
                f"validate: {checked['nrecords']} documents, errors {checked['errors']}": checked["valid"],
                "a duplicate is refused": _refuses_duplicate(users),
            }
    return report(targets)


if __name__ == "__main__":
    sys.exit(main())
