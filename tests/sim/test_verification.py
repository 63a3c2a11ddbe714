"""`zkv verify` on a simulated cluster names a changed replica, and never calls an absent one equal."""

from collections.abc import Callable, Iterator

import pytest

from tests.backup.simulated import Backup
from tests.core.client.large_commits import ROWS, TABLE
from zkv.core.client import admin
from zkv.core.client import operations as op
from zkv.core.client.read_views.verification import ShardResult, Verification, judge
from zkv.core.client.request import AdminRequest
from zkv.core.client.steps import Steps
from zkv.core.protocol.scrubbing import ScrubSettings
from zkv.core.shard.read_views.spares import Digest
from zkv.core.shardmap.shard_map import ShardMap
from zkv.lab.sim.faults.swarm import small_limits
from zkv.lab.sim.processes.node import SimNode
from zkv.lab.sim.processes.operation import SimOperation


@pytest.fixture
def site() -> Iterator[Backup]:
    with small_limits({"SCAN_PAGE_ROWS_MAX": 7}):
        site = Backup()
        site.do(op.mput(ROWS, table=TABLE))
        site.pass_s(1)
        yield site


def verify(site: Backup, known: ShardMap | None = None, report: Callable[[int], object] = int) -> list[ShardResult]:
    shard_map = known or ShardMap(site.ask(AdminRequest()))
    verification = Verification(shard_map, site.now_ms() * 1_000, report)
    site.run(verification.compare_table(TABLE))
    return verification.results


def unequal(shards: list[ShardResult]) -> list[tuple[int, str, str]]:
    return [(shard.shard, one.node, one.result) for shard in shards for one in shard.replicas if one.result != "equal"]


def holders(site: Backup, shard: int) -> list[SimNode]:
    return [node for node in site.cluster.nodes if shard in node.node.host.hosted]


def test_each_replica_is_named_if_one_row_was_changed_through_its_engine(site: Backup) -> None:
    shard = verify(site)[0].shard
    for place, node in enumerate(holders(site, shard)):
        engine = node.store.engine
        key, row = list(engine.scan(*node.node.host.hosted[shard].machine.row_ranges()[0]))[-1]
        engine.apply([{key: row[:-1] + b"?"}, {key: None}, {key + b"x": row}][place])
        assert unequal(verify(site)) == [(shard, node.name, "differs")]
        engine.apply({key: row, key + b"x": None})
    assert not unequal(verify(site))
    site.until(lambda: not any(node.node.service.read_views.is_busy for node in site.cluster.nodes))


@pytest.mark.slow
def test_all_rows_are_compared_under_writes_and_after_a_split(site: Backup) -> None:
    versions: list[int] = []

    def write() -> Steps[None]:
        while True:
            versions.append((yield op.put(min(ROWS), b"%d" % len(versions), table=TABLE)))

    stale = ShardMap(site.ask(AdminRequest()))
    site.do(admin.split_table(TABLE, "a040"))
    SimOperation(site.world, site.writer, write(), lambda: 10_000)
    shards = verify(site, stale)
    assert versions
    assert not unequal(shards)
    assert sum(shard.replicas[0].rows for shard in shards) == len(ROWS)


@pytest.mark.slow
def test_node_that_stops_while_it_hashes_ends_all_hashing(site: Backup) -> None:
    node = holders(site, verify(site)[0].shard)[0]
    shards = verify(site, report=lambda rows: node.alive and node.kill())
    results = {(one.result, one.reason) for shard in shards for one in shard.replicas}
    assert results == {("not compared", f"{node.name} is down")}


@pytest.mark.slow
def test_table_that_replaces_a_dropped_one_is_compared(site: Backup) -> None:
    stale = ShardMap(site.ask(AdminRequest()))
    site.do(admin.drop_table(TABLE), admin.create_table(TABLE, 7, shards=1, replicas=3))
    assert [(one.result, one.rows) for one in verify(site, stale)[-1].replicas] == [("equal", 0)] * 3


@pytest.mark.slow
def test_settings_of_the_scrub_reach_a_restarted_node(site: Backup) -> None:
    node = site.cluster.nodes[0]
    assert node.node.registration.scrub == ScrubSettings()
    site.do(admin.set_scrub(5, None), admin.set_scrub(None, 7))
    node.kill()
    node.start()
    site.until(lambda: all(one.node.registration.scrub == ScrubSettings(5, 7) for one in site.cluster.nodes))


@pytest.mark.parametrize(
    ("digests", "results"),
    [
        ("a", "single"),
        ("-", "not compared"),
        ("ab", "disputed,disputed"),
        ("baa", "differs,equal,equal"),
        ("aabb", "disputed,disputed,disputed,disputed"),
    ],
)
def test_only_a_majority_is_equal(digests: str, results: str) -> None:
    answers = {f"n{place}": "down" if one == "-" else Digest(0, 1, one.encode()) for place, one in enumerate(digests)}
    assert [one.result for one in judge(answers)] == results.split(",")
