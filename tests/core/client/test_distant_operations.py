"""Operations of several requests on slow links, in a simulated cluster."""

from collections.abc import Callable
from itertools import count
from typing import Any

import pytest

from tests.backup.simulated import Backup
from tests.core.client.large_commits import ROWS, TABLE
from zkv.core.client import operations as op
from zkv.core.client.read_views.verification import Verification
from zkv.core.client.request import AdminRequest
from zkv.core.client.transactions.snapshot_requests import DirectRequest, SnapshotRequest, TableReader
from zkv.core.shard.commands import Put
from zkv.core.shardmap.shard_map import ShardMap
from zkv.errors import Conflict, SnapshotGone
from zkv.lab.sim.environment.world import MS, SECOND
from zkv.testing.links.host_links import HostLink

pytestmark = pytest.mark.slow
MIB = 1024 * 1024
LAYOUTS = pytest.mark.parametrize(("client_ms", "nodes_ms"), [(600, 0), (150, 150), (600, 150), (300, 300), (600, 300)])


class Distant(Backup):
    """`other` is a distant client. `paused_ms` has the time for which each shard has paused its writes."""

    def __init__(self) -> None:
        super().__init__()
        self.paused_ms: dict[int, int] = {}
        self.do(op.mput(ROWS, table=TABLE))

    def move(self, client_ms: int, nodes_ms: int) -> None:
        self.cluster.network.shape(HostLink(nodes_ms))
        self.cluster.network.shape(HostLink(client_ms, 5), "far")
        self.other = self.testbed.new_client(
            "far", (*self.cluster.coordinator_addresses(),), direct=True, has_cache=False
        )
        self.do(op.mget(ROWS, table=TABLE))

    def until(self, condition: Callable[[], object]) -> None:
        end_us = self.world.now_us + 120 * SECOND
        while not condition():
            assert self.world.now_us < end_us
            self.world.run(self.world.now_us + 10 * MS)
            for shard in [one for node in self.cluster.alive() for one in node.node.service.read_views._pauses]:
                self.paused_ms[shard] = self.paused_ms.get(shard, 0) + 10

    def ask(self, request: object, timeout_ms: int = 60_000) -> Any:
        return super().ask(request, timeout_ms)

    def keep_writing(self) -> None:
        numbers = count()

        def write() -> None:
            self.writer.send_admin(op.mput(dict.fromkeys("az", str(next(numbers))), table=TABLE), 10_000, id)
            self.world.after(50 * MS, write)

        write()
        self.pass_s(2)

    def read(self, snapshot: Any) -> dict[bytes, bytes]:
        reader, rows = TableReader(snapshot, TABLE, headers=True), {}
        while (request := reader.next_request()) is not None:
            reader.add_page(page := self.ask(request))
            rows |= {entry.key: entry.value for entry in page.entries}
        return rows

    def client_bytes(self) -> int:
        return sum(size for link, size in self.cluster.network.sent_bytes.items() if "far" in str(link))


@LAYOUTS
def test_backup_pauses_writes_for_one_round_trip_and_outlasts_a_leader(client_ms: int, nodes_ms: int) -> None:
    site = Distant()
    site.move(client_ms, nodes_ms)
    site.keep_writing()
    snapshot = site.ask(SnapshotRequest([TABLE], wants_spares=True))
    assert max(site.paused_ms.values()) <= client_ms + nodes_ms + 100
    pins = snapshot.tables[TABLE][1]
    assert snapshot.with_spares == {pin.info.shard for pin in pins}
    next(node for node in site.cluster.nodes if node.name == pins[0].node).kill()
    assert site.read(snapshot).items() > ROWS.items()


def test_direct_read_skips_a_follower_that_may_have_pinned_another_state() -> None:
    site = Distant()
    site.move(600, 0)
    snapshot = site.ask(SnapshotRequest([TABLE], wants_spares=True))
    pin = snapshot.tables[TABLE][1][0]
    shared = site.other.router._read_views._kept[snapshot.number].spares.shards[pin.info.shard]
    assert site.ask(DirectRequest(snapshot.number, pin, [min(ROWS)])).rows
    shared.spare_states = dict.fromkeys(shared.nodes[1:], shared.state._replace(entry=0))
    leader = next(node for node in site.cluster.nodes if node.name == pin.node)
    leader.kill()
    leader.start()
    assert isinstance(site.ask(DirectRequest(snapshot.number, pin, [min(ROWS)])), SnapshotGone)


@LAYOUTS
def test_points_and_verification_succeed_under_writes(client_ms: int, nodes_ms: int) -> None:
    site = Distant()
    site.move(client_ms, nodes_ms)
    site.keep_writing()
    assert site.values(site.point()) != site.values(site.point())
    verification = Verification(ShardMap(site.ask(AdminRequest())), 1_000, int)
    site.run(verification.compare_table(TABLE))
    assert {one.result for shard in verification.results for one in shard.replicas} == {"equal"}


def test_snapshot_succeeds_on_links_that_have_become_slow() -> None:
    site = Distant()
    site.cluster.network.shape(HostLink(300))
    site.keep_writing()
    assert site.read(site.ask(SnapshotRequest([TABLE], wants_spares=True))).items() > ROWS.items()


def test_pages_cross_a_thin_link_once() -> None:
    site = Distant()
    site.do(*[op.put(f"large{number}", bytes(MIB - 100), table=TABLE) for number in range(4)])
    site.move(600, 0)
    site.read(site.ask(SnapshotRequest([TABLE], wants_spares=True)))
    assert 4 * MIB < site.client_bytes() < 1.3 * 4 * MIB


@pytest.mark.parametrize(("rows", "size"), [(1, 1), (1, 900_000), (6, 900_000), (5_000, 1)])
def test_commit_over_two_shards_is_not_taken_for_abandoned(rows: int, size: int) -> None:
    site = Distant()
    site.move(600, 300)
    assert site.commit([*[Put(b"a/%d" % number, bytes(size)) for number in range(rows)], Put(b"z", b"v")]) is None


@pytest.mark.parametrize("rows", [1, 6])
def test_repeated_commit_allows_for_a_near_but_thin_link(rows: int) -> None:
    site = Distant()
    site.cluster.network.shape(HostLink(2, 10))
    writes = [*[Put(b"a/%d" % number, bytes(900_000)) for number in range(rows)], Put(b"z", b"v")]
    assert isinstance(site.commit([*writes]), Conflict)
    assert site.commit([*writes]) is None


def test_download_ends_although_the_value_is_replaced_meanwhile() -> None:
    site = Distant()
    site.do(op.put("large", bytes(8 * MIB), table=TABLE))
    site.move(600, 0)
    site.world.after(3 * SECOND, lambda: site.writer.send_admin(op.put("large", "new", table=TABLE), 5_000, id))
    assert len(site.ask(op.get("large", table=TABLE))) == 8 * MIB
    site.pass_s(4)
    hosted = [one for node in site.cluster.nodes for one in node.node.host.hosted.values()]
    assert not any(one.machine.uploads.records for one in hosted)
