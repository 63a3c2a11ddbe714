"""Import from a real replica set while it is written, with one kill: `python -m tools.growth.mongodb_import MONGOD`.

The writer inserts, updates and deletes, passes on values of a unique index, and changes collections and indexes. In
the end, `zkv import --verify` must find no difference, and must find one that this program then makes.
"""

import argparse
import os
import resource
import subprocess
import sys
import time
from functools import partial
from random import Random
from typing import Any

import pymongo
from pymongo.database import Database

from tests.differential import real_servers
from tools.criteria import report
from tools.growth.driving import command_line, follow_import, repeating, verify_import
from zkv.testing import Cluster

Shop = Database[dict[str, Any]]
_BATCH = 2_000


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


def write(shop: Shop, count: int, rounds: int) -> None:
    """Make the round of about six writes that has this number."""
    first, second, third = Random(rounds).sample(range(count), 3)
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
    return report(targets)


def _move(shop: Shop, cluster: Cluster, uri: str, options: argparse.Namespace) -> dict[str, bool]:
    began_s, writer = time.monotonic(), partial(write, shop, options.documents)
    with cluster.client(timeout_s=30) as client, repeating(writer, 6 / options.writes_per_s) as stop_writer:
        users = client.documents("shop").users
        with subprocess.Popen(command_line(cluster, "import", "--from", uri, "--follow", "--json")) as first:
            while (at_kill := users.count_documents({})) < options.documents // 3 and first.poll() is None:
                time.sleep(0.05)
            first.kill()
        moved = follow_import(cluster, uri, stop_writer)
        took_s, usage = time.monotonic() - began_s, resource.getrusage(resource.RUSAGE_CHILDREN)
        equal = verify_import(cluster, uri)
        users.update_one({}, {"$inc": {"n": 1}})
        changed = verify_import(cluster, uri)
    print(f"{took_s:.0f} s; the imports: {usage.ru_utime + usage.ru_stime:.1f} s of CPU")
    return {
        f"killed after {at_kill:,} documents": 0 < at_kill < options.documents,
        f"{moved['copied']:,} documents copied, {moved['changes']:,} changes applied": moved["is_complete"],
        f"{equal['compared']:,} documents compared, {equal['different']} differences": equal["code"] == 0,
        "a changed document is found": (changed["code"], changed["different"]) == (1, 1),
    }


if __name__ == "__main__":
    sys.exit(main())
