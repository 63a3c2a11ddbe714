"""Scans of a queue return exactly the stored rows, and do not pass its finished jobs."""

from collections.abc import Iterator
from random import Random

import pytest

from tests.core.shard.shards import ALICE, DictRows, Shard
from zkv import limits
from zkv.core.apps.queues.rows import QueueRows, Record
from zkv.core.apps.queues.task_rows import TaskRows
from zkv.core.formats.queues import LEASE
from zkv.core.node.scan_pages import read_page
from zkv.core.raft.messages import Entry, EntryKind
from zkv.core.shard import queue_heads, records, task_heads
from zkv.core.shard.commands import MAJORITY, Delete, Operation, Put, ScanGroup, WriteGroup
from zkv.core.shard.job_scan import ScanJobs
from zkv.core.shard.key_layout import SPACE_BYTES, WriteBatch
from zkv.ids import ShardId

QUEUES = {"table": QueueRows("queues", "q"), "app": QueueRows("documents", "q", app="shop")}
TASKS = TaskRows("shop", "q")
SECTIONS = {
    f"{owner} {name}": (queue, getattr(queue, name))
    for owner, queue in QUEUES.items()
    for name in ("ready", "timed", "dead")
}
SECTIONS |= {"subqueue": (TASKS, TASKS.subqueue("a")), "wakeups": (TASKS, TASKS.wakeups)}


def page(shard: Shard, start: bytes, end: bytes, limit: int) -> list[bytes]:
    group = ScanGroup(1, ShardId(1), 3, 1_000, False, start, end, b"", limit, False)
    return [key for key, _, _ in read_page(shard.machine, shard.rows, group).rows]


def begin_turn(shard: Shard, *operations: Operation) -> WriteBatch:
    """Apply the writes, and return the changes that the engine does not have yet."""
    machine, changes = shard.machine, WriteBatch()
    first = machine.counter + 1
    payload = records.encode([WriteGroup(9, ShardId(1), 3, 1_000, ALICE, first, first, MAJORITY, False, operations)])
    machine.apply(Entry(1, machine.applied.index + 1, EntryKind.BATCH, payload), changes, None)
    machine.finish(changes)
    return changes


@pytest.mark.rule(52)
@pytest.mark.parametrize("seed", range(12))
def test_scans_return_the_stored_rows(seed: int, monkeypatch: pytest.MonkeyPatch) -> None:
    rng, shard, present = Random(seed), Shard(), set[bytes]()
    monkeypatch.setattr(limits, "QUEUE_HEAD_KEYS", rng.choice([1, 3, 99]))
    monkeypatch.setattr(queue_heads, "_HEADS_MAX", rng.choice([3, 99]))
    monkeypatch.setattr(queue_heads, "_BYTES_MAX", rng.choice([400, 99_999]))
    kinds = (b"body/", b"dead/", b"held/", b"other", b"ready/", b"timed/", b"timed0")
    kinds += (b"by/", b"by/a/", b"by/b/", b"wakeup/")
    keys = [name + kind + job for name in (b"q/", b"r/.") for kind in kinds for job in (b"", b"\0", b"a", b"a/lease")]
    for _ in range(300):
        key, exists, limit = rng.choice(keys), rng.random() < 0.5, rng.choice([1, 3, 99])
        start, end = sorted(rng.sample(keys, 2))
        before = sorted(one for one in present if start <= one < end)
        changes = begin_turn(shard, Put(key, b"v") if exists else Delete(key))
        (present.add if exists else present.discard)(key)
        after = sorted(one for one in present if start <= one < end)
        assert page(shard, start, end, limit) == before[:limit]
        assert sorted(one for one, _ in shard.machine.rows.in_range(changes, start, end)) == after
        shard.rows.apply(changes)
        assert page(shard, start, end, limit) == after[:limit]


@pytest.mark.parametrize("backlog", [0, 20])
@pytest.mark.parametrize("section", SECTIONS)
def test_finished_jobs_are_not_passed(section: str, backlog: int, monkeypatch: pytest.MonkeyPatch) -> None:
    queue, span = SECTIONS[section]
    shard, deleted, passed, scan = Shard(), list[bytes](), list[bytes](), DictRows.scan

    def counting_scan(rows: DictRows, start: bytes, end: bytes, **_: bool) -> Iterator[tuple[bytes, bytes]]:
        passed.extend(key for key in deleted if start[SPACE_BYTES:] <= key < end[SPACE_BYTES:])
        return scan(rows, start, end)

    monkeypatch.setattr(DictRows, "scan", counting_scan)
    monkeypatch.setattr(limits, "QUEUE_HEAD_KEYS", 4)
    for number in range(60):
        shard.rows.apply(begin_turn(shard, Put(span[0] + bytes([number]), b"job")))
        if number < backlog:
            continue
        page(shard, queue.held.start, queue.timed.end, 2)
        [job] = page(shard, *span, 1)
        assert job[-1] == number - backlog
        lease = queue.held_key(str(number * 37 % 61)) + LEASE
        shard.rows.apply(begin_turn(shard, Delete(job), Put(lease, b""), Delete(lease)))
        deleted += [job, lease]
        assert not [*shard.machine.rows.in_range({}, *queue.held)], "as a waiting worker checks it"
    assert not passed


def jobs_page(shard: Shard, start: bytes, end: bytes, tag: str) -> list[bytes]:
    group = ScanJobs(1, ShardId(1), 3, 1_000, False, start, end, b"", 99, False, tag.encode() * 8)
    return [key for key, _, _ in read_page(shard.machine, shard.rows, group).rows]


@pytest.mark.parametrize("seed", range(12))
def test_scan_for_a_task_omits_only_other_jobs(seed: int, monkeypatch: pytest.MonkeyPatch) -> None:
    rng, shard, tags = Random(seed), Shard(), dict[bytes, str]()
    monkeypatch.setattr(limits, "QUEUE_TASK_KEYS", rng.choice([1, 2, 99]))
    monkeypatch.setattr(task_heads, "_LEARNED_BYTES", rng.choice([1, 9_999]))
    monkeypatch.setattr(task_heads, "_BYTES_MAX", rng.choice([2_000, 99_999]))
    keys = [span.start + b"a" * length for span in (TASKS.ready, TASKS.timed) for length in range(9)]
    for _ in range(200):
        key, (start, end) = rng.choice(keys), sorted(rng.sample(keys, 2))
        tag = tags[key] = rng.choice(["a", "b", ""])
        shard.rows.apply(begin_turn(shard, Put(key, Record(tag * 32, task=tag).encode()) if tag else Delete(key)))
        found = [one for one in jobs_page(shard, start, end, "a") if tags[one] != "b"]
        assert found == sorted(one for one in tags if start <= one < end and tags[one] == "a")


def test_scan_for_a_task_skips_the_jobs_of_others(monkeypatch: pytest.MonkeyPatch) -> None:
    shard = Shard()
    monkeypatch.setattr(limits, "QUEUE_TASK_KEYS", 4)
    shard.rows.apply(begin_turn(shard, Put(b"other", b"")))
    assert jobs_page(shard, *TASKS.ready, "b") == []
    puts = [
        Put(TASKS.ready.start + bytes([n]), Record(tag * 32, task=tag).encode()) for n, tag in enumerate("a" * 50 + "c")
    ]
    shard.rows.apply(begin_turn(shard, *puts))
    monkeypatch.delattr(DictRows, "scan")
    assert jobs_page(shard, *TASKS.ready, "c") == [puts[-1].key]
