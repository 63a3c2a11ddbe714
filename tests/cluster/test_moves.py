"""An administrator moves replicas and the leadership of a shard to named nodes, under a checked load."""

from collections.abc import Callable, Iterator

import pytest

import zkv
from tests.cluster.load import CheckedLoad
from zkv.cli.main import run
from zkv.core.shard.descriptor import ShardDescriptor
from zkv.core.shardmap.shard_map import ShardMap
from zkv.testing import Cluster

pytestmark = pytest.mark.cluster

ROWS = {f"row {number:03d}": b"x" * 1_000 for number in range(500)}
NODES = {"node1", "node2", "node3", "node4"}


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    with Cluster(nodes=4) as running:
        assert run(["tune", "--balance", "off", "--address", running.address]) == 0  # it would move replicas too
        yield running


@pytest.fixture
def operators(cluster: Cluster, capfd: pytest.CaptureFixture[str]) -> Callable[..., tuple[int, str]]:
    """Return a function that runs `zkv operators` with these words, and returns the exit code and stderr."""

    def command(*words: object) -> tuple[int, str]:
        code = run(["operators", *map(str, words), "--address", cluster.address])
        return code, capfd.readouterr().err

    return command


def shard_of(client: zkv.Client, table: str) -> ShardDescriptor:
    shard_map = ShardMap(client.shard_map())
    return next(iter(shard_map.shards_of(shard_map.tables_by_name[table].table)))


def ends(info: ShardDescriptor) -> tuple[str, str]:
    """The leading node, and the node without a replica."""
    leader = info.leader_member()
    assert leader is not None
    (free,) = NODES - {voter.node for voter in info.membership.voters}
    return leader.node, free


def test_leading_replica_moves_under_load(cluster: Cluster, operators: Callable[..., tuple[int, str]]) -> None:
    with cluster.client() as client:
        client.create_table("moved", partitioner="range")
        client.mput(ROWS, table="moved", timeout_s=30)
        load = CheckedLoad(cluster.address, outstanding=16, clients=2, readers=4, tag="moves", table="moved")
        load.start()
        for _ in range(2):
            info = shard_of(client, "moved")
            leader, free = ends(info)
            assert operators("move", info.shard, "--from", leader, "--to", free) == (0, "")
            after = shard_of(client, "moved")
            assert {voter.node for voter in after.membership.voters} == NODES - {leader}
            follower = next(voter.node for voter in after.membership.voters if voter != after.leader_member())
            assert operators("lead", info.shard, "--to", follower) == (0, "")
            assert ends(shard_of(client, "moved"))[0] == follower
        found = load.stop()
        assert found.faults == []
        assert (found.refused, found.unknown) == (0, 0)
        assert {key: client.get(key, table="moved") for key in ROWS} == ROWS


def test_refusal_names_cause(cluster: Cluster, operators: Callable[..., tuple[int, str]]) -> None:
    with cluster.client() as client:
        client.create_table("refused", partitioner="range")
        info = shard_of(client, "refused")
    _, free = ends(info)
    code, error = operators("move", info.shard, "--from", "node9", "--to", free)
    assert (code, error.startswith("zkv: there is no node node9; nothing was written")) == (1, True)
    code, error = operators("lead", info.shard, "--to", free)
    assert (code, f"{free} has no replica of shard {info.shard}; these nodes have one" in error) == (1, True)
