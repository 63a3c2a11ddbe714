"""Import from a real replica set while it is written, with one kill: `python -m tools.growth.mongodb_import MONGOD`.

The writer inserts, updates and deletes, passes on values of a unique index, and changes collections and indexes. In
the end, `zkv import --verify` must find no difference, and must find one that this program then makes.
"""

import argparse
import json
import os
import resource
import signal
import subprocess
import sys
import threading
import time
from concurrent.futures import Future, ThreadPoolExecutor
from random import Random
from typing import Any

import pymongo
from pymongo.database import Database

from tests.differential import real_servers
from zkv.testing import Cluster

Shop = Database[dict[str, Any]]
_BATCH = 2_000
_WAIT_S = 1_800


def user(number: int) -> dict[str, Any]:
    """A document of about 560 bytes."""
    return {"_id": number, "email": f"{number}@example.org", "tags": [number % 7, 9], "n": 0, "text": "x" * 470}


def fill(shop: Shop, count: int) -> None:
    """Create the collection that exists before the import."""
    shop.create_collection("users", validator={"n": {"$type": "number"}})
    shop.users.create_index("email", unique=True)
    shop.users.create_index("tags")
    for start in range(0, count, _BATCH):
        shop.users.insert_many([user(number) for number in range(start, min(count, start + _BATCH))])


def write(shop: Shop, count: int, per_s: int, stop: threading.Event) -> int:
    """Write until `stop` is set. Returns the number of rounds, each with about six writes."""
    random, rounds = Random(1), 0
    while not stop.wait(6 / per_s):
        rounds += 1
        first, second, third = random.sample(range(count), 3)
        shop.users.insert_one(user(count + rounds))
        shop.users.update_one({"_id": first}, {"$inc": {"n": 1}, "$push": {"tags": rounds}})
        shop.users.delete_one({"_id": third})
        if old := shop.users.find_one_and_update({"_id": first}, {"$set": {"email": f"new{rounds}"}}):
            shop.users.update_one({"_id": second}, {"$set": {"email": old["email"]}})
        shop.log.insert_one({"round": rounds})
        if rounds % 100 == 30:
            shop.log.create_index("round", unique=True)
        elif rounds % 100 == 60:
            shop.log.rename("old_log", dropTarget=True)
        elif rounds % 200 == 90:
            shop.old_log.drop()
    return rounds


def main() -> int:
    """Run the import. The exit code says whether all targets are met."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("mongod", help="path of the program")
    parser.add_argument("--documents", type=int, default=200_000)
    parser.add_argument("--writes-per-s", type=int, default=200)
    parser.add_argument("--nodes", type=int, default=3)
    options = parser.parse_args()
    os.environ[real_servers.VARIABLES["mongod"]] = options.mongod
    with real_servers.mongod() as port, Cluster(nodes=options.nodes) as cluster:
        uri = f"mongodb://127.0.0.1:{port}/shop?replicaSet=rs0"
        with pymongo.MongoClient[dict[str, Any]](uri) as source:
            fill(source.shop, options.documents)
            targets = _move(source.shop, cluster, uri, options)
    for text, is_met in targets.items():
        print(f"{'met' if is_met else 'MISSED':7}{text}")
    return 0 if all(targets.values()) else 1


def _move(shop: Shop, cluster: Cluster, uri: str, options: argparse.Namespace) -> dict[str, bool]:
    command = [sys.executable, "-m", "zkv", "import", "--from", uri, "--address", cluster.address, "--json"]
    stop, began_s = threading.Event(), time.monotonic()
    with ThreadPoolExecutor(1) as pool, cluster.client(timeout_s=30) as client:
        users = client.documents("shop").users
        writer = pool.submit(write, shop, options.documents, options.writes_per_s, stop)
        try:
            with subprocess.Popen([*command, "--follow"]) as first:
                while (at_kill := users.count_documents({})) < options.documents // 3 and first.poll() is None:
                    time.sleep(0.05)
                first.kill()
            report, rounds = _follow([*command, "--follow"], stop, writer)
        finally:
            stop.set()
        took_s, usage = time.monotonic() - began_s, resource.getrusage(resource.RUSAGE_CHILDREN)
        equal = subprocess.run([*command, "--verify"], stdout=subprocess.PIPE, timeout=_WAIT_S, check=False)
        users.update_one({}, {"$inc": {"n": 1}})
        changed = subprocess.run([*command, "--verify"], stdout=subprocess.PIPE, timeout=_WAIT_S, check=False)
    verified = json.loads(equal.stdout)
    print(
        f"{took_s:.0f} s, {rounds:,} rounds of the writer; the imports: {usage.ru_utime + usage.ru_stime:.1f} s of CPU"
    )
    return {
        f"killed after {at_kill:,} documents": 0 < at_kill < options.documents,
        f"{report['copied']:,} documents copied, {report['changes']:,} changes applied": report["is_complete"],
        f"{verified['compared']:,} documents compared, {verified['different']} differences": equal.returncode == 0,
        "a changed document is found": (changed.returncode, json.loads(changed.stdout)["different"]) == (1, 1),
    }


def _follow(command: list[str], stop: threading.Event, writer: Future[int]) -> tuple[dict[str, Any], int]:
    """Switch as a user does. Returns the report, and the result of the writer."""
    rounds = 0
    previous = signal.signal(signal.SIGINT, signal.default_int_handler)  # a background job would pass on SIG_IGN
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True) as process:
        signal.signal(signal.SIGINT, previous)
        assert process.stdout is not None
        assert process.stderr is not None
        try:
            for line in process.stderr:
                print(line, end="", file=sys.stderr)
                if line.startswith("caught up"):
                    stop.set()
                    rounds = writer.result()
                    process.send_signal(signal.SIGINT)
            return json.loads(process.stdout.read()), rounds
        finally:
            process.kill()


if __name__ == "__main__":
    sys.exit(main())
