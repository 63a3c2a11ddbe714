"""Gateways that answer as `mongos`, with a real driver."""

from collections import Counter

import pymongo
import pytest
from pymongo import monitoring

from tests.cluster.waits import wait_until
from tests.gateway.gateways import running_gateway
from zkv.testing import Cluster
from zkv.testing.ports import ClaimedPorts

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


def test_the_collections_of_config_describe_a_sharded_collection(client):
    client.shop.people.insert_many([{"name": number} for number in range(30)])
    client.shop.people.create_index("name")
    client.admin.command("shardCollection", "shop.people", key={"name": 1})
    described = client.config.collections.find_one({"_id": "shop.people"})
    assert described["key"] == {"name": 1}
    assert {chunk["shard"] for chunk in client.config.chunks.find({"uuid": described["uuid"]})} == {"node1"}
    [stats] = client.shop.people.aggregate([{"$collStats": {"storageStats": {}}}])
    assert (stats["shard"], stats["storageStats"]["count"]) == ("node1", 30)
    assert client.shop.command("validate", "people")["errors"] == []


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


def test_a_gateway_with_only_a_mongos_is_the_primary_only_while_there_is_no_member():
    def primary():
        return native.get("gateways/primary", table="documents")

    with Cluster(nodes=1) as cluster, cluster.client() as native, ClaimedPorts(1) as claimed:
        address = f"127.0.0.1:{claimed.ports[0]}"
        with running_gateway(cluster, "--mongos", address):
            wait_until(lambda: primary() == b"", "the gateway does the background work")
            member = f"127.0.0.1:{cluster.gateway().mongo_port}".encode()
            wait_until(lambda: primary() == member, "the member is the primary")
            with pymongo.MongoClient(cluster.mongo_uri) as client:
                assert client.admin.command("hello")["hosts"] == [member.decode()]
            cluster.terminate("gateway1")
            wait_until(lambda: primary() == b"", "the gateway does the background work again")
