"""A small commit in one shard takes the client's short path, and has one effect whatever happens meanwhile.

The gateways and the cluster are simulated. The command moves one element between two lists in different hash slots.
"""

import asyncio

import pytest

from tests.gateway.simulated import Redis, two_gateways
from zkv.core.client import admin
from zkv.core.client.request import AtomicRequest
from zkv.gateway.redis.model.rows import metadata_key
from zkv.gateway.redis.protocol import limits
from zkv.lab.sim.environment.network import both_ways

pytestmark = pytest.mark.slow

MOVE = "LMOVE from to LEFT RIGHT"
LOW, HIGH = sorted([metadata_key(b"from"), metadata_key(b"to")])
BETWEEN, BELOW = HIGH[:5], LOW[:5]  # places for a split
UNMOVED, MOVED = (["2", "3", "4"], ["1"]), (["3", "4"], ["1", "2"])


class Scene:
    """The first gateway has the lists in its cache. `short`: the operations of each batch on its short path."""

    def __init__(self, simulation):
        self.simulation, self.network = simulation, simulation.cluster.network
        self.gateway, self.other = simulation.gateways
        self.redis = Redis(simulation, 0)
        self.redis("RPUSH from 1 2 3 4")
        self.redis(MOVE)
        self.pass_time(1)
        self.short = []
        send_shortcut = self.gateway.process.send_shortcut

        def noting(request, *arguments):
            is_sent = send_shortcut(request, *arguments)
            if is_sent and type(request) is AtomicRequest and request.table == "redis-0":
                self.short.append(len(request.items))
            return is_sent

        self.gateway.process.send_shortcut = noting

    def pass_time(self, seconds):
        self.simulation.run(asyncio.sleep(seconds))

    def cut(self, *, requests=False):
        """The first gateway receives nothing. With `requests`, it cannot send either."""
        name, servers = self.gateway.name, [server.name for server in self.simulation.cluster.servers()]
        self.network.cut(both_ways(name, servers) if requests else [(server, name) for server in servers], "drop")

    def after(self, milliseconds, action):
        self.simulation.world.after(milliseconds * 1_000, action)

    def split(self, at):
        self.other.process.send_admin(admin.split_table("redis-0", at), 5_000, lambda result: None)

    def shards(self):
        shard_map = self.other.process.router.map_cache.map
        return shard_map.shards_of(shard_map.tables_by_name["redis-0"].table)

    def kill_leader(self):
        name = self.shards()[0].leader_member().node
        (node,) = [node for node in self.simulation.cluster.nodes if node.name == name]
        self.simulation.cluster.kill(node, power=False)

    def lists(self):
        return tuple(Redis(self.simulation, 1).pipeline("LRANGE from 0 -1", "LRANGE to 0 -1"))


@pytest.fixture
def scene():
    with two_gateways() as simulation:
        yield Scene(simulation)


def test_a_small_commit_is_one_batch_on_the_short_path(scene):
    assert (scene.redis(MOVE), scene.short, scene.lists()) == ("2", [4], MOVED)


@pytest.mark.rule(12, cases=["reply lost"])
@pytest.mark.parametrize("loses_request", [False, True], ids=["reply lost", "request lost"])
def test_a_new_leader_applies_the_batch_once(scene, loses_request, monkeypatch):
    monkeypatch.setattr(limits, "REQUEST_S", 20.0)
    scene.cut(requests=loses_request)
    scene.after(100, scene.kill_leader)
    scene.after(200, scene.network.repair_all)
    assert (scene.redis(MOVE), scene.short, scene.lists()) == ("2", [4], MOVED)


def test_the_batch_after_a_handover_has_new_numbers(scene):
    scene.cut()
    scene.after(100, scene.network.repair_all)
    assert scene.redis(MOVE) == "2"
    scene.pass_time(1)
    assert (scene.redis(MOVE), scene.short, scene.lists()) == ("3", [4, 4], (["4"], ["1", "2", "3"]))


@pytest.mark.parametrize(("at", "reply"), [(BELOW, "2"), (BETWEEN, "UNKNOWN")], ids=["below", "between"])
def test_a_batch_whose_reply_is_lost_before_a_split_is_not_repeated(scene, at, reply):
    scene.cut()
    scene.after(50, lambda: scene.split(at))
    scene.after(900, scene.network.repair_all)
    assert (scene.redis(MOVE), scene.short, scene.lists(), len(scene.shards())) == (reply, [4], MOVED, 2)


def test_a_batch_that_a_split_has_overtaken_becomes_a_transaction(scene):
    scene.cut()
    scene.split(BETWEEN)
    scene.simulation.world.run(scene.simulation.world.now_us + 5_000_000, lambda: len(scene.shards()) == 2)
    scene.network.repair_all()
    assert (scene.redis(MOVE), scene.short, scene.lists()) == ("2", [4], MOVED)


def test_in_a_divided_table_commits_within_one_slot_stay_short(scene):
    scene.split(BETWEEN)
    scene.pass_time(2)
    assert (scene.redis(MOVE), scene.short) == ("2", [])
    scene.pass_time(1)
    assert (scene.redis("RPUSH from 5"), scene.short) == (3, [2])


@pytest.mark.parametrize(("loses_request", "lists"), [(False, MOVED), (True, UNMOVED)], ids=["reply", "request"])
def test_after_a_timeout_the_effect_is_unknown_and_the_command_is_not_repeated(scene, loses_request, lists):
    scene.cut(requests=loses_request)
    assert (scene.redis(MOVE), scene.short) == ("UNKNOWN", [4])
    scene.network.repair_all()
    scene.pass_time(3)
    assert scene.lists() == lists
    assert scene.redis(MOVE) == lists[0][0]
