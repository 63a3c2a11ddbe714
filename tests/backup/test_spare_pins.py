"""A full backup of a simulated cluster whose nodes restart: it shows one moment or fails, and releases its pins."""

from collections.abc import Iterator

import pytest

from tests.backup.simulated import Backup
from tests.core.client.large_commits import ROWS, TABLE
from zkv.core.client import admin
from zkv.core.client import operations as op
from zkv.core.client.large_values.reads import read_range
from zkv.core.client.large_values.uploads import Upload
from zkv.core.client.read_views.ranges import take_snapshot
from zkv.core.client.steps import Steps
from zkv.core.client.transactions.snapshot_requests import CloseRequest, SnapshotRequest, TableReader
from zkv.core.node.read_views.pin import Pin
from zkv.errors import SnapshotGone, ZkvError
from zkv.lab.sim.faults.swarm import small_limits
from zkv.lab.sim.processes.node import SimNode

pytestmark = pytest.mark.slow


class Reading:
    """A snapshot with spare pins, and the rows that were read of it. `leader` has pinned the first shard."""

    def __init__(self, site: Backup) -> None:
        self.site = site
        self.snapshot = site.ask(SnapshotRequest([TABLE], wants_spares=True))
        self.pins = self.snapshot.tables[TABLE][1]
        self.leader = next(node for node in site.cluster.nodes if node.name == self.pins[0].node)
        self.reader = TableReader(self.snapshot, TABLE, headers=True)
        self.rows: list[tuple[bytes, bytes]] = []

    def read(self, until_rows: int = 1_000) -> list[tuple[bytes, bytes]]:
        while len(self.rows) < until_rows and (request := self.reader.next_request()) is not None:
            if isinstance(page := self.site.ask(request, 15_000), ZkvError):
                raise page
            self.reader.add_page(page)
            self.rows += [(entry.key, entry.value) for entry in page.entries]
        return self.rows


@pytest.fixture
def site() -> Iterator[Backup]:
    with small_limits({"PART_OPERATIONS_MAX": 2, "PART_MS": 5, "SCAN_PAGE_ROWS_MAX": 3}):
        yield Backup()


def restart(site: Backup, node: SimNode) -> None:
    node.kill()
    node.start()
    site.pass_s(2)


def pins_of(site: Backup) -> list[Pin]:
    return [pin for node in site.cluster.alive() for pin in node.node.service.read_views._pins.values()]


@pytest.mark.rule(35, cases=["True"])
@pytest.mark.parametrize("returns", [True, False])
def test_follower_continues_with_the_rows_of_the_same_moment(site: Backup, returns: bool) -> None:
    site.do(op.mput(ROWS, table=TABLE))
    reading = Reading(site)
    site.do(op.mput(dict.fromkeys(ROWS, b"later"), table=TABLE), admin.split_table(TABLE, "a040"))
    reading.read(30)
    restart(site, reading.leader) if returns else reading.leader.kill()
    assert reading.read() == sorted(ROWS.items())


@pytest.mark.parametrize("returns", [True, False])
def test_follower_continues_the_direct_reads_of_a_tenants_backup(site: Backup, returns: bool) -> None:
    site.do(op.mput(ROWS, table=TABLE))
    snapshot = site.run(take_snapshot(TABLE, wants_spares=True))
    site.do(op.mput(dict.fromkeys(ROWS, b"later"), table=TABLE))
    pages, key = snapshot.pages(b""), min(ROWS)
    rows = list(site.run(pages.next()))
    leader = next(node for node in site.cluster.nodes if node.name == snapshot._pins[0].node)
    restart(site, leader) if returns else leader.kill()
    rows += site.run(pages.all())
    assert [(key, value) for key, _, value in rows] == sorted(ROWS.items())
    assert site.run(snapshot.read([key]))[key][1] == ROWS[key]


@pytest.mark.parametrize("phase", ["preparing", "applying"])
def test_follower_has_a_transaction_completely_or_not_at_all(site: Backup, phase: str) -> None:
    site.begin()
    site.until_amid(phase)
    reading = Reading(site)
    restart(site, reading.leader)
    assert dict(reading.read()) == (ROWS if phase == "applying" else {})


def test_backup_fails_after_all_replicas_have_restarted(site: Backup) -> None:
    reading = Reading(site)
    for node in site.cluster.nodes:
        restart(site, node)
    with pytest.raises(SnapshotGone, match="restarted"):
        reading.read()


def test_all_replicas_release_a_finished_shard(site: Backup) -> None:
    site.do(op.mput(ROWS, table=TABLE))
    reading = Reading(site)
    reading.read(len([key for key in ROWS if reading.pins[0].info.owns(key)]) + 1)
    site.pass_s(1)
    kept = [pin for pin in pins_of(site) if pin.shard._scans]
    assert (len(pins_of(site)), len(kept)) == (3 * len(reading.pins), 3)
    site.do(CloseRequest(reading.snapshot.number))
    site.until(lambda: not pins_of(site))


def test_nothing_is_left_of_a_dead_client(site: Backup) -> None:
    reading = Reading(site)
    restart(site, reading.leader)
    assert reading.leader.node.service.read_views.is_busy
    site.other.crash()
    site.pass_s(65)
    assert not any(node.node.service.read_views.is_busy for node in site.cluster.nodes)


def test_restarted_leader_keeps_a_replaced_large_value(site: Backup) -> None:
    def upload() -> Steps[None]:
        pieces = Upload("a", table=TABLE, piece_bytes=100)
        yield from pieces.write(b"1" * 250)
        yield op.put("a", (yield from pieces.finish()), table=TABLE)

    site.run(upload())
    reading = Reading(site)
    ((key, header),) = reading.read()
    for node in site.cluster.nodes:
        restart(site, node)
    site.do(op.delete(key, table=TABLE))
    site.pass_s(6)
    assert site.run(read_range(key, header, 0, 250, table=TABLE)) == b"1" * 250


def test_ordinary_snapshot_pins_only_leaders(site: Backup) -> None:
    snapshot = site.ask(SnapshotRequest([TABLE]))
    assert len(pins_of(site)) == len(snapshot.tables[TABLE][1])
