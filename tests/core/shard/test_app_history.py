"""The changes of jobs and cached results are kept apart from those of documents (rule 36)."""

from random import Random

import pytest

from tests.core.shard.changefeeds import keep, merge_back, seen, split
from tests.core.shard.merges import LEFT, Shard
from tests.core.snapshot.transfers import SPACE, transfer
from zkv.core.raft.messages import EntryKind
from zkv.core.shard.changefeed import history
from zkv.core.shard.changefeed.records import HistorySize, SetHistoryOptions, position_of
from zkv.core.shard.commands import Put
from zkv.core.shard.records import ReplicaRecord
from zkv.core.shard.state_machine import ShardStateMachine
from zkv.core.snapshot.row_stream import PinnedRows
from zkv.ids import ReplicaId

pytestmark = pytest.mark.rule(36)

DOCUMENT, JOB = b"d000000000000000/d1", b"d000.shop.q.mail/.1"
KEYS = (DOCUMENT, JOB, b"f000000000000000/d1", b"f000.blog.r.page/")


@pytest.fixture(autouse=True)
def few_changes_in_memory(monkeypatch):
    monkeypatch.setattr(history, "RECENT_ROWS_MAX", 3)


def separate(shard, bytes_max=3_200):
    entry = SetHistoryOptions(shard.machine.descriptor.range_version, 1_000, 0, True, HistorySize(1, bytes_max))
    shard.apply((EntryKind.CHANGE_RETENTION, entry))


def copied_by_snapshot(shard):
    machine = shard.machine
    rows = PinnedRows(
        shard.rows, sessions=machine.session_space, ranges=machine.row_ranges(), history=machine.kept_changes()
    )
    member = Shard(machine.descriptor, SPACE)
    member.rows.apply(transfer(list(rows), seed=1, loss=0.0)[2])
    member.machine = ShardStateMachine(
        ReplicaId(9), ReplicaRecord(machine.descriptor, SPACE), member.rows, bytes, bytes
    )
    return member


def test_jobs_do_not_displace_documents_and_are_not_read_with_them():
    shard = Shard(LEFT)
    separate(shard)
    shard.write(1, Put(DOCUMENT, b""), *[Put(JOB, bytes(100))] * 100)
    kept = shard.machine.history
    assert kept.has_all(b"", b"", position_of(1), with_apps=False)
    assert not kept.has_all(b"", b"", position_of(1))
    assert len(list(kept.read(b"", b"", position_of(1), with_apps=False))) == 1


def test_smaller_size_drops_changes_but_keeps_a_feed_without_backlog():
    shard = Shard(LEFT)
    separate(shard, 10**6)
    shard.write(1, *[Put(DOCUMENT, bytes(100))] * 100)
    separate(shard, 3_200)
    shard.write(101, Put(DOCUMENT, b""))
    assert seen(shard) == [(101, DOCUMENT, b"")]


@pytest.mark.parametrize("seed", range(20))
def test_feed_gets_all_changes_or_is_refused_after_splits_merges_and_snapshots(seed):
    rng, written = Random(seed), []

    def work(shard):
        for _ in range(rng.randrange(1, 25)):
            key = rng.choice([one for one in KEYS if shard.machine.descriptor.owns(one)])
            value = bytes(400 if b"." in key else 1)
            shard.write(len(written) + 1, Put(key, value))
            written.append((shard.machine.counter, key, value))
            if rng.random() < 0.05:
                separate(shard)
            elif rng.random() < 0.02:
                keep(shard, drop_to=shard.machine.counter // 2)
        info, last = shard.machine.descriptor, shard.machine.counter
        for one in (shard, copied_by_snapshot(shard)):
            for first in range(1, last + 1, 3):
                expected = sorted(change for change in written if change[0] >= first and info.owns(change[1]))
                is_complete = seen(one, position_of(first)) == expected
                assert is_complete or not one.machine.history.has_all(info.start, info.end, position_of(first))
            assert one.machine.history.has_all(info.start, info.end, position_of(last + 1))

    left = Shard(LEFT)
    keep(left)
    work(left)
    right = split(left, b"e")
    work(left)
    work(right)
    both = sorted(seen(left) + seen(right))
    merge_back(left, right)
    left.restart()
    assert set(seen(left)) >= set(both)
    work(left)
