"""A transaction over several shards, beside a drop or split of its table."""

import pytest
from msgspec import structs

from tests.core.client.fake_cluster import FakeCluster
from zkv.core.client import admin
from zkv.core.client.transactions.commits import Commits
from zkv.core.client.transactions.parts import Commit, find_parts
from zkv.core.client.transactions.transaction import commit_request
from zkv.core.shard.commands import Put

pytestmark = pytest.mark.rule(38)


@pytest.mark.interpreted
def test_part_is_not_sent_to_a_later_table_of_the_name() -> None:
    """Its other parts may be prepared in the dropped table. The new one would get half of the transaction."""
    cluster = FakeCluster()
    cluster.result(admin.create_table("new", 5))
    request = commit_request((), [("new", Put(b"key", b""))])
    request.deadline_ms = 10**9
    commit = Commit(request)
    commit.begin(find_parts(commit, cluster.router.map_cache.map))
    cluster.result(admin.drop_table("new"))
    cluster.result(admin.create_table("new", 6))
    [commits] = [one for one in vars(cluster.router).values() if isinstance(one, Commits)]
    commits._send(commit.parts[0], 0)
    assert commit.parts[0].must_restart


@pytest.mark.interpreted
def test_part_is_not_sent_whole_after_a_node_has_reported_a_split_between_its_keys() -> None:
    """The split does not change the version of the map. The left shard would refuse the part as a wrong call."""
    cluster = FakeCluster()
    cluster.result(admin.create_table("new", 5, partitioner="range"))
    request = commit_request((), [("new", Put(b"a", b"")), ("new", Put(b"z", b""))])
    request.deadline_ms = 10**9
    commit = Commit(request)
    commit.begin(find_parts(commit, cluster.router.map_cache.map))
    whole = commit.parts[0].info
    assert cluster.router.map_cache.learn(structs.replace(whole, end=b"m", range_version=whole.range_version + 1))
    [commits] = [part for part in vars(cluster.router).values() if isinstance(part, Commits)]
    commits._send(commit.parts[0], 0)
    assert commit.parts[0].must_restart
