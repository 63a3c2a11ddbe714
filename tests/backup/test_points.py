"""Points of a continuous backup in a simulated cluster without faults: what they cost, have, and refuse."""

from collections.abc import Iterator

import pytest

from tests.backup.simulated import Backup, put, whole_shards
from tests.backup.without_clocks import without_clocks
from tests.core.client.large_commits import ROWS, TABLE
from zkv.backup.format import rows_in
from zkv.backup.points.merging import read_point
from zkv.backup.points.timeline import NO_PARENT, Timeline
from zkv.core.client import admin
from zkv.core.client import operations as op
from zkv.core.client.changefeeds.changefeed import Changefeed
from zkv.core.client.large_values.uploads import Upload
from zkv.core.client.steps import Steps
from zkv.core.client.transactions.snapshot_requests import PointRequest
from zkv.errors import InvalidRequest, TooLarge
from zkv.lab.sim.environment.world import MS
from zkv.lab.sim.faults.swarm import small_limits


@pytest.fixture
def backup() -> Iterator[Backup]:
    with small_limits({"PART_OPERATIONS_MAX": 2, "PART_MS": 5, "SCAN_PAGE_ROWS_MAX": 20}):
        yield Backup()


def test_point_has_only_the_changed_rows_across_a_split_and_a_merge(backup: Backup) -> None:
    backup.do(op.mput(ROWS, table=TABLE))
    first = backup.point()
    backup.do(*[put("a001", str(number)) for number in range(30)], op.delete("t001", table=TABLE))
    backup.do(admin.split_table(TABLE, "b"), put("b001", "new"), admin.merge_shards(TABLE, "r"), put("t002", "new"))
    second, third = backup.point(), backup.point()
    assert (backup.saved_rows(second), backup.saved_rows(third), whole_shards(second)) == (4, 0, 0)
    assert backup.values(first) == ROWS
    expected = ROWS | {b"a001": b"29", b"b001": b"new", b"t002": b"new"}
    del expected[b"t001"]
    assert backup.values(second) == backup.values(third) == expected


@pytest.mark.rule(70)
@pytest.mark.slow
def test_rows_have_the_ttl_that_was_left_at_the_point(backup: Backup) -> None:
    backup.do(put("a", ttl_s=100), put("b", ttl_s=100), put("c", ttl_s=100), put("d"), put("e", ttl_s=2))
    backup.point()
    feed = Changefeed(TABLE, prefix=None, keep_s=60, after=None)
    backup.do(feed.start_request())
    backup.pass_s(20)  # only the clock of the first shard runs
    backup.do(op.expire("b", 500, table=TABLE), op.expire("c", None, table=TABLE), op.expire("d", 300, table=TABLE))
    backup.do(put("t", ttl_s=200))
    point = backup.point()
    assert whole_shards(point) == 0
    assert backup.ttls(point) == pytest.approx({b"a": 80, b"b": 500, b"c": 0, b"d": 300, b"t": 200}, abs=3)
    changed: list[bytes] = []
    while b"t" not in changed:
        changed += [change.key for change in backup.ask(feed.next_request()).changes]
    assert set(changed) <= {b"e", b"t"}


@without_clocks
def test_merge_does_not_shift_the_expiry_times_in_the_changes_of_the_target(backup: Backup) -> None:
    """After a split, the scan of the new shard also returns some changes of the other one.

    Only a writer of release 0.3.0 reads expiry times from the changes across a merge.
    """
    backup.point()
    backup.do(put("a", ttl_s=100), admin.split_table(TABLE, "b"))
    backup.pass_s(8)
    with small_limits({"zkv.core.shard.changefeed.history.SKIPPED_MAX": 1}):
        backup.do(admin.merge_shards(TABLE, "b"))
    assert backup.ttls(backup.point()) == pytest.approx({b"a": 92}, abs=2)


@pytest.mark.rule(70)
@pytest.mark.parametrize(("before_s", "after_s"), [(100, None), (None, 100)])
def test_new_ttl_while_no_changes_were_kept_is_not_missed(
    backup: Backup, before_s: int | None, after_s: int | None
) -> None:
    backup.do(put("a", ttl_s=before_s))
    backup.recorder = backup.recorder._replace(keep_ms=1_000, now_ms=lambda: 5)  # its clock shows no interruption
    backup.point()
    backup.pass_s(4)
    backup.do(op.expire("a", after_s, table=TABLE))
    assert backup.ttls(backup.point()) == pytest.approx({b"a": after_s or 0}, abs=2)


def test_shard_without_a_leader_does_not_pause_the_others_again_and_again(backup: Backup) -> None:
    backup.do(admin.create_table("single", 7, shards=1, replicas=1), put("a", table="single"))
    backup.point()
    shard_map = backup.other.router.map_cache.map
    (lost,) = shard_map.shards_of(shard_map.tables_by_name["single"].table)
    node = next(one for one in backup.cluster.alive() if lost.shard in one.node.host.hosted)
    backup.cluster.kill(node, power=False)
    backup.other.send_admin(PointRequest({}, 60_000), 10_000, lambda result: None)
    backup.pass_s(3)
    views, paused = [one.node.service.read_views for one in backup.cluster.alive()], 0
    for _ in range(100):
        backup.world.run(backup.world.now_us + 20 * MS)
        paused += any(shard in one for one in views for shard in shard_map.shards)
    assert paused == 0


@pytest.mark.rule(70)
def test_shard_that_has_dropped_changes_is_saved_whole(backup: Backup) -> None:
    backup.do(put("a"), put("b"), put("t"))
    with small_limits({"KEPT_CHANGES_BYTES": 400}):
        backup.point()  # a shard takes the size when it begins to keep changes
        backup.do(op.delete("a", table=TABLE), op.mput({b"c%d" % one: b"v" for one in range(50)}, table=TABLE))
    point = backup.point()
    assert (whole_shards(point), point.name.parent != NO_PARENT) == (1, True)
    assert backup.values(point) == backup.rows()


def test_long_interruption_leads_to_a_new_full_backup_after_a_gap(backup: Backup) -> None:
    backup.recorder = backup.recorder._replace(keep_ms=2_000)
    first = backup.point()
    backup.do(put("a"))
    backup.pass_s(12)
    second = backup.point()
    assert (second.name.parent, backup.values(second)) == (NO_PARENT, {b"a": b"v"})
    assert [one.first_ms for one in Timeline(backup.files.content).ranges()] == [first.base_ms, second.base_ms]


@pytest.mark.slow
def test_point_has_the_parts_of_a_transaction_that_are_not_applied_yet(backup: Backup) -> None:
    backup.point()
    backup.begin()
    backup.until_amid("applying")
    assert backup.values(backup.point()) == ROWS


def test_table_that_is_created_again_has_none_of_its_old_rows(backup: Backup) -> None:
    backup.do(put("old"))
    first = backup.point()
    backup.do(admin.drop_table(TABLE), admin.create_table(TABLE, 7, shards=1), put("new"))
    assert (backup.values(first), backup.values(backup.point())) == ({b"old": b"v"}, {b"new": b"v"})
    backup.do(*[admin.drop_table(info.name) for info in backup.ask(admin.shard_map()).tables])
    backup.until(lambda: not backup.other.router.map_cache.map.tables)
    assert backup.files.restored(backup.point()) == {}


def test_only_the_last_large_value_of_a_key_is_needed(backup: Backup) -> None:
    def upload(value: bytes) -> Steps[None]:
        pieces = Upload("a", table=TABLE, piece_bytes=100)
        yield from pieces.write(value)
        yield op.put("a", (yield from pieces.finish()), table=TABLE)

    backup.point()
    with small_limits({"REPLACED_PIECES_MS": 0}):
        backup.run(upload(b"1" * 250))
        backup.do(op.mput({b"c%d" % one: b"v" for one in range(25)}, table=TABLE))  # the next page has the next value
        backup.run(upload(b"2" * 250))
        backup.pass_s(3)
    second = backup.point()
    backup.do(put("a", "small"))
    assert (backup.values(second)[b"a"], backup.values(backup.point())[b"a"]) == (b"2" * 250, b"small")


def test_reader_of_a_point_gets_a_piece_for_each_segment_that_does_not_count(backup: Backup) -> None:
    """Otherwise a restore would lose its leases in a long log with few keys, such as the reports of gateways."""
    for _ in range(5):
        backup.do(put("a"))
        point = backup.point()
    chain = Timeline(backup.files.content).chain(point.name)
    counts = [*map(rows_in, read_point(backup.files.reading, chain, set())[1])]
    assert (sum(counts), len(counts) > len(chain)) == (1, True)


def test_each_damaged_cut_missing_or_foreign_file_is_refused(backup: Backup) -> None:
    first = backup.point()
    backup.do(put("a"))
    second, third = backup.point(), backup.point()
    backup.last = None
    other, content = backup.point(), backup.files.content
    chain = Timeline(content).chain(third.name)
    for name in (first.name.base, first.name.file, second.name.file, third.name.file):
        whole, foreign = content[name], content[other.name.base if name == first.name.base else other.name.file]
        # Flipping the lowest bit could turn a magic into that of another valid version.
        flipped = [whole[:at] + bytes([whole[at] ^ 4]) + whole[at + 1 :] for at in range(0, len(whole), 7)]
        for content[name] in (*flipped, whole[:-1], whole[:20], b"", foreign):
            with pytest.raises(InvalidRequest, match=name):
                list(read_point(backup.files.reading, chain, set())[1])
        content[name] = whole
        if name != third.name.file:
            with pytest.raises(InvalidRequest, match="is missing"):
                Timeline(content.keys() - {name}).choose(third.name.time_ms)


def test_changes_that_are_too_large_for_one_file_begin_a_new_full_backup(backup: Backup) -> None:
    def writing(name: str):
        if name.endswith(".point") and name.startswith(first.name.base.removesuffix(".zkv")):
            raise TooLarge("the file is larger than the maximum of one file in S3")
        return backup.files.writing(name)

    first = backup.point()
    backup.do(op.mput(ROWS, table=TABLE))
    backup.recorder = backup.recorder._replace(writing=writing)
    second = backup.point()
    assert (second.name.base != first.name.base, backup.values(second)) == (True, ROWS)
