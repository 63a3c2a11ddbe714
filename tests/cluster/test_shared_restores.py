"""Several processes share a restore, and a repeated command continues an interrupted one, on real nodes (rule 122)."""

import signal
import time
from collections import Counter
from itertools import batched
from random import Random
from secrets import token_hex

import psutil
import pymongo
import pytest
import redis
from msgspec.structs import replace

import zkv
from tests.backup.saved import KEY, save_in_parts
from tests.backup.seaweedfs import s3, s3_server  # noqa: F401
from tests.cluster import users
from tests.cluster.shared_work import begin_together, counted_results, in_small_parts, zkv_process
from tests.cluster.waits import wait_until
from zkv import limits
from zkv.backup import journal
from zkv.backup.format import ArchivedRow, ArchivedTable, Header, Rows, read_archive
from zkv.backup.locations import open_location
from zkv.backup.names import backup_name
from zkv.backup.part_saving import Savers, save_backup
from zkv.backup.piece_writer import Written
from zkv.backup.points.recording import Recorder, record_point
from zkv.backup.restoring import Restore
from zkv.backup.row_writer import RowWriter
from zkv.cli.main import run
from zkv.client.runners import run as run_steps
from zkv.core.apps.queues.rows import QueueRows, Record
from zkv.core.formats.redis import redis_pages_of
from zkv.core.shardmap.messages import Partitioner
from zkv.core.staged_names import staged
from zkv.documents.store.layout.keys import CATALOGUE_NAMES
from zkv.documents.store.operations.restores import is_restored_last
from zkv.testing import Cluster

pytestmark = [pytest.mark.cluster, pytest.mark.slow]

ROWS = {b"%05d" % number: Random(number).randbytes(50) for number in range(20_000)}
LATER = dict.fromkeys(list(ROWS)[::2], b"later")
KILL_AT_HALF = """
import os, signal
from zkv.backup.journal import Journal
record, count = Journal.record, iter(range(50, -1, -1))
Journal.record = lambda *arguments: record(*arguments) if next(count) else os.kill(os.getpid(), signal.SIGKILL)
"""
STOP_BEFORE_A_WRITE = """
import os, signal
from zkv.client.callback_client import CallbackClient
submit, count = CallbackClient.submit, iter(range(-4, 1_000))
def stop_and_submit(driver, *arguments):
    if not next(count):
        driver.drain()
        os.kill(os.getpid(), signal.SIGSTOP)
    submit(driver, *arguments)
CallbackClient.submit = stop_and_submit
"""


@pytest.fixture(scope="module")
def cluster():
    with Cluster(nodes=1) as running:
        yield running


@pytest.fixture(scope="module")
def client(cluster):
    with cluster.client(timeout_s=60) as client:
        yield client


def command(cluster, *words):
    return run([*map(str, words), "--address", cluster.address])


def save_rows(place, table, parts, keys=()):
    header = Header(int(time.time()), 1, (ArchivedTable(table, Partitioner.RANGE, 0, b"", 0, (b"10",)),))
    rows = [ArchivedRow(key, value, 1, 0) for key, value in ROWS.items()]
    pieces = [[Rows(0, some)] for some in batched(rows, len(rows) // parts, strict=True)]
    save_in_parts(open_location(str(place), keys), backup_name(header.created_s), header=header, parts=pieces)


def divide(cluster, folder, tables, rows_per_part):
    """Save the tables with one shard each, in parts whose rows are in the reverse of their order."""
    assert command(cluster, "backup", folder / "whole", *[word for name in tables for word in ("-t", name)]) == 0
    with (folder / "whole").open("rb") as file:
        header, pieces = read_archive(file)
        parts = []
        for one in pieces:
            if isinstance(one, Rows):
                parts += [[Rows(one.table, rows)] for rows in batched(one.rows, rows_per_part, strict=False)]
            else:
                parts.append([*(parts.pop() if one.start else ()), one])
    header = replace(header, tables=tuple(replace(one, shards=min(one.shards, 1), splits=()) for one in header.tables))
    save_in_parts(open_location(str(folder)), backup_name(header.created_s), header=header, parts=parts[::-1])
    return len(parts)


def entries(client, table):
    with client.snapshot(table) as snapshot:
        return {entry.key: entry for entry in snapshot.entries(table)}


def staged_names(client):
    return [info.name for info in client.shard_map().tables if staged(info.name)]


def interrupt(cluster, monkeypatch, *words, after, step="early"):
    """Run a restore that gets Ctrl-C when it has recorded so many shares of a step."""
    record, steps = journal.Journal.record, Counter()

    def record_and_interrupt(self, own, *arguments):
        record(self, own, *arguments)
        steps[own] += 1
        if steps[step] == after:
            raise KeyboardInterrupt

    with monkeypatch.context() as patch:
        patch.setattr(journal.Journal, "record", record_and_interrupt)
        assert command(cluster, "restore", *words) == 130


def test_four_processes_share_a_restore(cluster, client, s3, monkeypatch):  # noqa: F811
    monkeypatch.setenv("ZKV_BACKUP_KEY", KEY.hex())
    save_rows(s3, "shared", 100, [KEY])
    begin_together(monkeypatch)
    results = counted_results(monkeypatch)
    assert command(cluster, "restore", s3, "--processes", 4) == 0
    assert dict(client.scan(table="shared")) == ROWS
    checked, written = Counter(), Counter()
    for process, (_, result) in results:
        (written if isinstance(result, Written) else checked)[process] += result.rows
    for work in (checked, written):
        assert (len(work), work.total()) == (4, len(ROWS))
        assert max(work.values()) <= len(ROWS) / 3, work.values()
    assert staged_names(client) == []


@pytest.mark.parametrize("options", [(), ("--replace",)], ids=["in-place", "staged"])
def test_restore_that_is_killed_at_half_repeats_at_most_a_tenth(cluster, client, s3, options):  # noqa: F811
    table = f"killed{len(options)}"
    save_rows(s3, table, 100)
    if options:
        client.create_table(table)
        client.put("old", "row", table=table)
    words = ["restore", s3, *options, "--processes", 4]
    with zkv_process(KILL_AT_HALF, *words, "--address", cluster.address) as restore:
        assert restore.wait() == -signal.SIGKILL
    before = entries(client, next((name for name in staged_names(client) if name.endswith(table)), table))
    assert len(ROWS) / 2 <= len(before) < len(ROWS) * 0.6
    assert not options or list(client.scan(table=table)) == [(b"old", b"row")]
    assert command(cluster, *words) == 0
    after = entries(client, table)
    assert {key: entry.value for key, entry in after.items()} == ROWS
    assert bool(options) <= sum(after[key].version != entry.version for key, entry in before.items()) <= len(ROWS) / 10
    assert staged_names(client) == []


def test_share_with_a_failed_write_is_not_recorded(cluster, client, tmp_path, monkeypatch, capsys):
    save_rows(tmp_path, "failed", 10)
    submit = RowWriter._submit

    def lose_a_piece(self, table, requests, rows):
        if self._sent_rows == 6_000:
            self.failure = zkv.Unavailable("no leader")
        else:
            submit(self, table, requests, rows)

    with monkeypatch.context() as patch:
        patch.setattr(RowWriter, "_submit", lose_a_piece)
        assert command(cluster, "restore", tmp_path, "--replace", "--processes", 1) == 4
    assert "continues the restore" in capsys.readouterr().err
    assert command(cluster, "restore", tmp_path, "--replace", "--processes", 1) == 0
    assert "3 of 10 parts" in capsys.readouterr().err
    assert dict(client.scan(table="failed")) == ROWS


@pytest.mark.parametrize("change", ["option", "drop", "emptied"])
def test_restore_begins_anew_after_a_change(cluster, client, tmp_path, monkeypatch, capsys, change):
    save_rows(tmp_path, change, 10)
    words = [tmp_path, "--processes", 1, *(["--replace"] if change == "option" else [])]
    interrupt(cluster, monkeypatch, *words, after=1)
    if change == "drop":
        client.drop_table(change)
    elif change == "emptied":
        for key, _ in list(client.scan(table=change)):
            client.ask(zkv.requests.delete(key, table=change))
        wait_until(lambda: not list(client.scan(table=change)), "the deletions")
    assert command(cluster, "restore", *words, *(["--keep-ttls"] if change == "option" else [])) == 0
    assert "skipped" not in capsys.readouterr().err
    assert dict(client.scan(table=change)) == ROWS
    wait_until(lambda: not staged_names(client), "the drop of the first attempt's tables")


@pytest.mark.parametrize("ttl_s", [None, 3_600])
def test_restore_does_not_continue_after_one_table_was_emptied(cluster, client, tmp_path, monkeypatch, capsys, ttl_s):
    cleared = f"cleared{ttl_s}"
    rows, tables = {b"%03d" % number: b"v" for number in range(40)}, [f"kept{ttl_s}", cleared]
    for table in tables:
        client.create_table(table, "range")
        client.mput(rows, table=table, ttl_s=ttl_s)
    parts = divide(cluster, tmp_path, tables, 10)
    for table in tables:
        client.drop_table(table)
    interrupt(cluster, monkeypatch, tmp_path, after=parts - 2)
    client.delete_range(prefix="0", table=cleared)
    client.put("new", "row", table=cleared)
    assert command(cluster, "restore", tmp_path) != 0
    assert "--replace replaces them" in capsys.readouterr().err
    assert command(cluster, "restore", tmp_path, "--replace") == 0
    assert dict(client.scan(table=cleared)) == rows
    wait_until(lambda: not staged_names(client), "the drop of the first attempt's journal")


def test_restore_does_not_continue_after_that_of_another_backup(cluster, client, tmp_path, monkeypatch):
    client.create_table("days", "range")
    for day in "monday", "tuesday":
        (tmp_path / day).mkdir()
        client.mput({f"{number:03}": day for number in range(40)}, table="days")
        divide(cluster, tmp_path / day, ["days"], 10)
    client.drop_table("days")
    interrupt(cluster, monkeypatch, tmp_path / "monday", after=2)
    client.delete_range(prefix="0", table="days")
    assert command(cluster, "restore", tmp_path / "tuesday") == 0
    assert command(cluster, "restore", tmp_path / "monday") != 0
    assert {value for _, value in client.scan(table="days")} == {b"tuesday"}


@pytest.mark.rule(122, cases=["in-place"])
@pytest.mark.parametrize(
    ("first_options", "options", "id_ms"),
    [
        pytest.param([], [], limits.CLIENT_ID_MS, id="in-place"),
        pytest.param(["--replace"], ["--replace"], limits.CLIENT_ID_MS, id="staged"),
        pytest.param([], [], 0, id="new-id"),
        pytest.param([], ["--replace"], limits.CLIENT_ID_MS, id="another-restore"),
    ],
)
def test_suspended_restore_writes_nothing_after_another_has_completed_it(
    cluster, client, tmp_path, first_options, options, id_ms
):
    table = token_hex(4)
    save_rows(tmp_path, table, 10)
    words = ["restore", tmp_path, "--processes", 1]
    hook = f"{STOP_BEFORE_A_WRITE}\nimport zkv.limits; zkv.limits.CLIENT_ID_MS = {id_ms}"
    with zkv_process(hook, *words, *first_options, "--address", cluster.address) as first:
        wait_until(lambda: psutil.Process(first.pid).status() == psutil.STATUS_STOPPED, "the fourth write")
        assert command(cluster, *words, *options, "--yes") == 0
        client.mdelete(list(ROWS), table=table)
        client.mput(LATER, table=table)
        first.send_signal(signal.SIGCONT)
        assert first.wait() != 0
    assert dict(client.scan(table=table)) == LATER


@pytest.mark.parametrize("options", [(), ("--replace",)], ids=["in-place", "staged"])
def test_orders_of_rows_hold_across_processes_and_attempts(cluster, client, tmp_path, monkeypatch, options):
    fields = {b"%d" % number: b"v" * 200 for number in range(3_000)}
    saved = [{"_id": number, "mail": f"{number}@a"} for number in range(20)] + [{"_id": -1, "bio": "z" * 2_500_000}]
    with redis.Redis.from_url(cluster.redis_url, db=1) as keys, pymongo.MongoClient(cluster.mongo_uri) as mongo:
        keys.hset("paged", mapping=fields)
        mongo.shop.users.drop()
        mongo.shop.users.insert_many(saved)
        parts = divide(cluster, tmp_path, ["documents", "redis-1"], 10)
    with Cluster(nodes=1) as other, other.client(timeout_s=60) as restored:
        words = [tmp_path, *options, "--processes", 2]
        interrupt(other, monkeypatch, *words, after=parts // 2)
        interrupt(other, monkeypatch, *words, after=1, step="late")
        assert command(other, "restore", *words) == 0
        pages = {key: entry.version for key, entry in entries(restored, "redis-1").items()}
        owners = [version for key, version in pages.items() if not redis_pages_of(key)]
        assert max(owners) < min(version for key, version in pages.items() if redis_pages_of(key))
        rows = entries(restored, "documents").values()
        early = [row for row in rows if not is_restored_last("documents", row.key)]
        (name,) = [row.version for row in rows if row.key.startswith(CATALOGUE_NAMES)]
        assert max(row.version for row in early) < name
        with redis.Redis.from_url(other.redis_url, db=1) as keys, pymongo.MongoClient(other.mongo_uri) as mongo:
            assert keys.hgetall("paged") == fields
            assert sorted(mongo.shop.users.find(), key=str) == sorted(saved, key=str)


def test_all_attempts_convert_delays_alike_to_the_clock_of_an_early_producer(cluster, client, tmp_path, monkeypatch):
    queue, hour_ms = QueueRows("work", "mail"), 3_600_000

    def delay(job_id):
        for put in run_steps(client.ask, queue.enqueue(Record(job_id), hour_ms), 30):
            client.put(put.key, put.value, table="work")

    def create_and_delay(self, table, create=Restore._create):
        create(self, table)
        delay("new0")

    client.create_table("work", "range", delimiter="/")
    client.put("mail/clock", b"", table="work", ttl_s=(limits.TTL_MS_MAX - 100 * hour_ms) / 1_000)
    for number in range(6):
        delay(f"old{number}")
    parts = divide(cluster, tmp_path, ["work"], 1)
    client.drop_table("work")
    monkeypatch.setattr(Restore, "_create", create_and_delay)
    interrupt(cluster, monkeypatch, tmp_path, "--processes", 2, after=3)
    assert command(cluster, "restore", tmp_path, "--processes", 2) == 0
    jobs = [key for key, _ in client.scan(table="work") if key != b"mail/clock"]
    assert len(jobs) == parts
    assert run_steps(client.ask, queue.now_ms(), 30) < hour_ms
    assert all(hour_ms / 2 < int.from_bytes(key[-12:-4]) < 2 * hour_ms for key in jobs)


def test_restore_to_a_point_is_shared_and_continued(cluster, client, tmp_path, monkeypatch, capsys):
    in_small_parts(monkeypatch)
    location, rows, point = open_location(str(tmp_path)), dict(ROWS), None

    def save_full(name, header, snapshot):
        save_backup(Savers(client, 30), location, name, header, snapshot, lambda rows: None)

    def now_ms():
        return time.time_ns() // 1_000_000

    recorder = Recorder(1_000, 600_000, now_ms, lambda: token_hex(8), location.writing, lambda one: one, save_full)
    client.create_table("followed", shards=2)
    client.mput(rows, table="followed")
    for number in range(4):
        point = run_steps(client.ask, record_point(recorder, point), 30)
        expected, keys = dict(rows), Random(number).sample(sorted(rows), 2_000)
        changed = {key: Random(key + b"%d" % number).randbytes(50) for key in keys[:1_500]}
        client.mput(changed, table="followed")
        for deletion in [client.ask(zkv.requests.delete(key, table="followed")) for key in keys[1_500:]]:
            deletion.result()
        rows = {key: changed.get(key, rows[key]) for key in rows.keys() - keys[1_500:]}
    words = [tmp_path, "--to", "latest", "-t", "followed", "--as", "before", "--processes", 2]
    interrupt(cluster, monkeypatch, *words, after=2)
    assert command(cluster, "restore", *words) == 0
    assert "has written 2 of" in capsys.readouterr().err
    assert dict(client.scan(table="before")) == expected


def test_processes_log_in_as_their_parent_and_need_no_right_for_a_journal(tmp_path):
    save_rows(tmp_path, "east", 10)
    with Cluster(nodes=1, secure=True) as cluster, cluster.client(timeout_s=60) as client:
        for words in (["role", "grant", "owners", "admin", "east"], ["user", "add", "ann", "--role", "owners"]):
            assert users.command(cluster, *words).returncode == 0
        (tmp_path / "again").mkdir()
        for words in (["restore", tmp_path, "--replace"], ["backup", tmp_path / "again"]):
            with zkv_process("", *words, "-t", "east", "--processes", 2, "--address", users.target(cluster)) as one:
                assert one.wait() == 0
        assert dict(client.scan(table="east")) == ROWS
        assert staged_names(client) == []
    assert len(list(tmp_path.glob("again/*.parts/*"))) > 2
