"""mongorestore, mongodump and mongosh, if they are on the PATH (conda-forge has `mongo-tools`, npm has `mongosh`)."""

import datetime
import os
import re
import shutil
import subprocess
from pathlib import Path
from typing import Any

import bson
import pytest
from pymongo import MongoClient
from pymongo.errors import DuplicateKeyError

from tests.differential.real_servers import mongod
from tests.documents.store.unusual_indexes import DECLARED, UNIQUE, Customer, fill
from tests.gateway.gateways import running_gateway
from zkv.errors import ZkvError
from zkv.testing import Cluster
from zkv.testing.ports import ClaimedPorts

pytestmark = [pytest.mark.cluster, pytest.mark.release]

DOCUMENTS = 30_000
OFFLINE = '{"enableTelemetry":false,"snippetIndexSourceURLs":"","updateURL":""}'  # otherwise mongosh calls its makers
SESSION = """\
use shell
db.people.insertMany([{name: "ada", born: 1815}, {name: "grace", born: 1906}])
db.people.createIndex({born: -1})
db.people.find({born: {$gt: 1900}}, {_id: 0})
show dbs
"""
START = datetime.datetime(2024, 1, 1)


def content_of(number: int) -> dict[str, object]:
    """A document with values of several types."""
    return {
        "_id": number,
        "name": f"name{number}",
        "at": START + datetime.timedelta(seconds=number),
        "list": [number / 7, {"long": bson.Int64(number), "id": bson.ObjectId(number.to_bytes(12, "big"))}],
        "bytes": bytes(number % 50),
    }


@pytest.mark.skipif(shutil.which("mongodump") is None, reason="needs the tools of MongoDB")
def test_a_restored_database_is_dumped_with_the_same_bytes(zkv_cluster: Cluster, tmp_path: Path) -> None:
    given = tmp_path / "given" / "tools" / "people.bson"
    given.parent.mkdir(parents=True)
    given.write_bytes(b"".join(bson.encode(content_of(number)) for number in range(DOCUMENTS)))
    with ClaimedPorts(1) as claimed:
        address = f"127.0.0.1:{claimed.ports[0]}"
        with running_gateway(zkv_cluster, "--mongo", address):
            uri = f"--uri=mongodb://{address}/?replicaSet=rs0"
            subprocess.run(["mongorestore", uri, tmp_path / "given"], check=True, capture_output=True)
            subprocess.run(
                ["mongodump", uri, "--db=tools", "--out", tmp_path / "dumped"], check=True, capture_output=True
            )
    assert (tmp_path / "dumped" / "tools" / "people.bson").read_bytes() == given.read_bytes()


def copy_database(source: str, target: str, name: str, new_name: str) -> None:
    """Dump a database, and restore it under a new name."""
    dump = subprocess.check_output(["mongodump", "--quiet", f"--uri={source}", f"--db={name}", "--archive"])
    renaming = [f"--nsFrom={name}.*", f"--nsTo={new_name}.*"]
    subprocess.run(["mongorestore", f"--uri={target}", "--archive", *renaming], input=dump, check=True)


@pytest.mark.skipif(not all(map(shutil.which, ["mongod", "mongodump"])), reason="needs MongoDB and its tools")
def test_each_kind_of_index_moves_to_mongodb_and_back(zkv_cluster: Cluster) -> None:
    with zkv_cluster.client() as client, mongod() as port, MongoClient[Any]("127.0.0.1", port) as real:
        for name, index in DECLARED.items():
            fill(client.documents("leaving").collection(name, Customer, indexes=[index]))
        real_uri = f"mongodb://127.0.0.1:{port}/"
        copy_database(zkv_cluster.mongo_uri, real_uri, "leaving", "left")
        copy_database(real_uri, zkv_cluster.mongo_uri, "left", "returned")
        for name, index in DECLARED.items():
            returned = client.documents("returned").collection(name, Customer, indexes=[index])
            names = client.documents("leaving")[name].index_information().keys()
            assert real.left[name].index_information().keys() == returned.raw.index_information().keys() == names
            real.left[name].insert_one({"country": "NO", "tax": None})
            returned.insert_one(Customer("NO"))
            if name in UNIQUE:
                with pytest.raises(DuplicateKeyError):
                    real.left[name].insert_one({"country": "NO", "tax": "1"})
                with pytest.raises(ZkvError, match="E11000"):
                    returned.insert_one(Customer("NO", "1"))


@pytest.mark.skipif(shutil.which("mongosh") is None, reason="needs mongosh")
def test_mongosh_writes_queries_and_lists_databases(zkv_cluster: Cluster, tmp_path: Path) -> None:
    settings = tmp_path / ".mongodb" / "mongosh" / "config"
    settings.parent.mkdir(parents=True)
    settings.write_text(OFFLINE)
    with ClaimedPorts(1) as claimed:
        address = f"127.0.0.1:{claimed.ports[0]}"
        with running_gateway(zkv_cluster, "--mongo", address):
            words = ["mongosh", f"mongodb://{address}/?replicaSet=rs0"]
            environment = os.environ | {"HOME": str(tmp_path)}
            shown = subprocess.check_output(words, input=SESSION, text=True, env=environment, timeout=120)
    assert "Error" not in shown
    assert "born_-1" in shown
    assert "[ { name: 'grace', born: 1906 } ]" in shown
    assert re.search(r"shell +[\d.]+ \w*B", shown), shown
