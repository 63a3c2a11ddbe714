"""A row of a point has the TTL that it had left, whatever has happened to the clock of its shard (rule 70)."""

import zlib

import msgspec
import pytest

from tests.backup.simulated import Backup, put, whole_shards
from tests.backup.without_clocks import without_clocks
from tests.core.client.large_commits import TABLE
from zkv.backup.points.ages import Age
from zkv.backup.points.merging import checked_segment
from zkv.backup.points.segment import MAGIC, Point
from zkv.core.apps.queues.rows import QueueRows
from zkv.core.client import admin
from zkv.core.client import operations as op

pytestmark = pytest.mark.rule(70)


def stop_all_nodes(backup: Backup, seconds: int) -> None:
    nodes = backup.cluster.alive()
    for node in nodes:
        backup.cluster.kill(node, power=False)
    backup.pass_s(seconds)
    for node in nodes:
        backup.cluster.restart(node)
    backup.do(op.get("a", table=TABLE), op.get("t", table=TABLE))


def exact_point(backup: Backup, *keys: bytes) -> Point:
    """Take a point, which must have these rows, each with a TTL between those of a read before and a read after it."""
    before = {key: backup.ask(op.get_entry(key, table=TABLE)).ttl_s for key in keys}
    point = backup.point()
    saved = backup.ttls(point)
    assert set(saved) == set(keys)
    for key in keys:
        assert before[key] >= saved[key] >= backup.ask(op.get_entry(key, table=TABLE)).ttl_s - 0.002, key
    return point


def point_of_release_3(backup: Backup) -> Point:
    """Take a point without clocks, and store it in format 1, whose positions have five fields."""
    with without_clocks:
        point = backup.point()
    tables = [(table, [shard[:5] for shard in shards]) for table, shards in point.tables]
    data = msgspec.msgpack.encode((point.name, point.cluster, point.base_ms, point.keep_ms, tables))
    rows = backup.files.content[point.name.file][len(MAGIC) + 8 + len(msgspec.msgpack.encode(point)) :]
    head = b"zkv point 1\n" + len(data).to_bytes(4) + zlib.crc32(data).to_bytes(4)
    backup.files.content[point.name.file] = head + data + rows
    backup.last, _ = checked_segment(backup.files.reading, point.name)
    return point


def test_outage_uses_no_time_of_a_row() -> None:
    backup = Backup()
    backup.do(put("a", ttl_s=12), put("t", ttl_s=3_600))
    backup.point()
    stop_all_nodes(backup, 15)
    assert whole_shards(exact_point(backup, b"a", b"t")) == 0


def test_time_of_a_queue_does_not_jump_in_an_outage() -> None:
    backup = Backup()
    backup.run(QueueRows(TABLE, "jobs").now_ms())
    backup.point()
    stop_all_nodes(backup, 5)
    exact_point(backup, b"jobs/clock")


def test_change_of_leader_and_split_keep_the_time_of_each_row() -> None:
    backup = Backup()
    backup.do(put("a", ttl_s=100), put("c", ttl_s=100), put("t", ttl_s=100))
    backup.point()
    backup.do(admin.split_table(TABLE, "b"))
    for node in backup.cluster.alive():
        backup.cluster.kill(node, power=False)
        backup.do(*[op.get(key, table=TABLE) for key in "act"])
        backup.cluster.restart(node)
        assert whole_shards(exact_point(backup, b"a", b"c", b"t")) == 0


def test_merge_moves_rows_to_another_clock() -> None:
    backup = Backup()
    backup.do(put("a", ttl_s=100))
    backup.pass_s(5)  # only the clock of the first shard runs
    backup.do(put("t", ttl_s=4))
    backup.point()
    backup.do(admin.merge_shards(TABLE, "r"))
    assert whole_shards(exact_point(backup, b"a", b"t")) == 1
    assert whole_shards(exact_point(backup, b"a", b"t")) == 0


def test_split_and_merge_between_two_points_move_rows_to_another_clock() -> None:
    backup = Backup()
    backup.do(put("c", ttl_s=100))
    backup.point()
    backup.do(admin.split_table(TABLE, "b"), op.get("c", table=TABLE), admin.merge_shards(TABLE, "b"))
    assert whole_shards(exact_point(backup, b"c")) == 1


def test_row_that_has_expired_by_the_shard_clock_is_not_restored() -> None:
    backup = Backup()
    backup.do(put("a", ttl_s=1), put("b", ttl_s=100))
    backup.point()
    backup.pass_s(2)
    exact_point(backup, b"b")


def test_log_of_release_3_loses_no_row_in_an_outage_and_is_continued_exactly() -> None:
    backup = Backup()
    backup.do(put("a", ttl_s=12), put("t", ttl_s=3_600))
    first = point_of_release_3(backup)
    backup.pass_s(1)
    point_of_release_3(backup)
    stop_all_nodes(backup, 15)
    third = point_of_release_3(backup)
    assert whole_shards(third) == 0
    assert backup.ttls(third) == pytest.approx({b"a": 12, b"t": 3_599}, abs=0.5)
    fourth = exact_point(backup, b"a", b"t")
    assert (fourth.name.parent, fourth.name.base, whole_shards(fourth)) == (third.name.id, first.name.base, 2)


@without_clocks
def test_points_without_clocks_lose_no_row_in_an_outage() -> None:
    backup = Backup()
    backup.do(put("a", ttl_s=12))
    backup.point()
    stop_all_nodes(backup, 15)
    point = backup.point()
    assert {shard.clock_ms for _, shards in point.tables for shard in shards} == {None}
    assert (whole_shards(point), backup.ttls(point)) == (0, pytest.approx({b"a": 12}, abs=0.5))


@pytest.mark.parametrize(
    ("ttl_s", "exact_s", "estimated_s", "left_s"),
    [(500, 100, 100, 300), (500, 100, 1_000, 60), (30, 10, 1_000, 20), (30, 30, 0, 0)],
)
def test_estimate_never_uses_the_last_minute(ttl_s: int, exact_s: int, estimated_s: int, left_s: int) -> None:
    assert Age(b"", exact_s * 1_000, estimated_s * 1_000).left_of(ttl_s * 1_000) == left_s * 1_000
