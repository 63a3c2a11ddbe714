"""Gateways that answer as `mongos`, with a real driver."""

from collections import Counter

import pymongo
import pytest
from pymongo import monitoring

from zkv.testing import Cluster

pytestmark = [pytest.mark.cluster, pytest.mark.release]
AFTER_COMMIT = {"writeConcernError": {"code": 91, "errmsg": "shutdown"}, "errorLabels": ["RetryableWriteError"]}


class Commands(monitoring.CommandListener):
    """The name and the port of each command that has begun."""

    def __init__(self):
        self.seen = []

    def started(self, event):
        self.seen.append((event.command_name, event.connection_id[1]))

    def succeeded(self, event):
        pass

    def failed(self, event):
        pass


@pytest.fixture(scope="module")
def cluster():
    with Cluster(nodes=1, gateways=2, options={f"gateway{n}": ["--test-commands"] for n in (1, 2)}) as cluster:
        yield cluster


@pytest.fixture
def commands():
    return Commands()


@pytest.fixture
def client(cluster, commands):
    with pymongo.MongoClient(cluster.mongos_uri, localThresholdMS=10_000, event_listeners=[commands]) as client:
        client.shop.drop_collection("people")
        yield client


def test_a_driver_uses_all_gateways_and_the_replica_set_stays(cluster, client, commands):
    for number in range(60):
        client.shop.people.insert_one({"_id": number})
        client.shop.people.update_one({"_id": 0}, {"$inc": {"n": 1}})
    assert client.is_mongos
    assert len(Counter(port for name, port in commands.seen if name == "insert")) == 2
    assert [one["_id"] for one in client.shop.people.find(batch_size=7)] == list(range(60))
    with pymongo.MongoClient(cluster.mongo_uri) as replica_set:
        assert replica_set.shop.people.find_one({"_id": 0})["n"] == 60
        assert len(replica_set.admin.command("hello")["hosts"]) == 2


@pytest.mark.parametrize("failure", [AFTER_COMMIT, {"closeConnection": True}], ids=["after", "before"])
def test_a_commit_that_is_repeated_at_another_gateway_takes_effect_once(cluster, client, commands, failure):
    people = client.shop.people
    people.insert_one({"_id": 1, "n": 0})
    has_failed = []

    def add_one(session):
        people.update_one({"_id": 1}, {"$inc": {"n": 1}}, session=session)
        assert session._transaction.recovery_token
        if not has_failed:
            has_failed.append(commands.seen[-1][1])
            data = {"failCommands": ["commitTransaction"], **failure}
            with pymongo.MongoClient(port=has_failed[0]) as pinned:
                pinned.admin.command("configureFailPoint", "failCommand", mode={"times": 1}, data=data)

    with client.start_session() as session:
        session.with_transaction(add_one)
    assert len({port for name, port in commands.seen if name == "commitTransaction"}) == 2
    assert people.find_one()["n"] == 1
