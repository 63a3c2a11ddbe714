"""Packs and the short path of puts change how a shard stores its changes, and nothing that it returns."""

from random import Random

import pytest

from tests.core.shard.changefeeds import keep
from tests.core.shard.merges import CLIENT, LEFT, Shard
from zkv import limits
from zkv.core.raft.messages import EntryKind
from zkv.core.shard import state_machine
from zkv.core.shard.atomic_batch import AtomicBatch, AtomicGroup, AtomicOperation, PutWithTtl
from zkv.core.shard.changefeed import history
from zkv.core.shard.changefeed.group_index import GroupIndex
from zkv.core.shard.changefeed.packs import PACK_VERSIONS, scan_changes, store_changes
from zkv.core.shard.changefeed.records import APP_OFFSET, pack_change, position_of
from zkv.core.shard.changefeed.selection import Selection
from zkv.core.shard.commands import MAJORITY, Delete, Put, PutIf
from zkv.core.shard.key_layout import WriteBatch, change_key
from zkv.core.shard.records import TimedBatch
from zkv.storage.memory import MemoryEngine


@pytest.mark.parametrize("offset", [0, APP_OFFSET])
def test_a_scan_returns_exactly_the_changes_of_its_range(offset: int) -> None:
    rng, rows = Random(1), MemoryEngine()
    versions = sorted(rng.sample(range(1, 200), 150))
    sizes = {version: 20_000 if version == versions[70] else 1 for version in versions}
    changes = [(change_key(5, position_of(offset + one, b"k")), pack_change(bytes(sizes[one]), 0)) for one in versions]
    turn: WriteBatch = {}
    for first, end in ((0, 1), (1, 20), (20, 110), (110, 150)):
        store_changes(turn, 5, changes[first:end])
    rows.apply(turn)
    assert len(turn) < len(changes) / 3
    for _ in range(300):
        first, last = rng.randrange(210), rng.randrange(210)
        wanted = [change for version, change in zip(versions, changes, strict=True) if first <= version <= last]
        span = (rows, 5, position_of(offset + first), offset + last)
        assert list(scan_changes(*span)) == wanted
        assert list(scan_changes(*span, reverse=True)) == wanted[::-1]


def entry_of(first: int, operations: list[AtomicOperation]) -> tuple[EntryKind, object]:
    batches = (AtomicBatch(first, tuple(operations)),)
    group = AtomicGroup(9, LEFT.shard, LEFT.range_version, 100, CLIENT, first, MAJORITY, False, batches)
    return EntryKind.BATCH, TimedBatch(None, first << 20, first << 20, (), False, (group,))


def drawn_entries(rng: Random) -> list[tuple[EntryKind, object]]:
    entries = []
    for first in range(1, 1_000, 10):
        groups = rng.choice([[b"d/"], [b"e/"], [b"d/", b"e/"]])
        keys = [rng.choice(groups) + b"%d" % rng.randrange(4) for _ in range(rng.randint(1, 5))]
        operations: list[AtomicOperation] = [Put(key, rng.randbytes(9)) for key in keys]
        others = [Delete(keys[0]), PutIf(keys[0], b"", 0), PutWithTtl(keys[0], b"", 1_000)]
        if rng.random() < 0.4:
            operations[rng.randrange(len(keys))] = rng.choice(others[: 2 + (first > 700)])
        entries.append(entry_of(first, operations))
    return entries


def test_replicas_with_other_turns_and_paths_keep_the_same_changes(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "KEPT_CHANGES_BYTES", 8_000)
    monkeypatch.setattr(history, "RECENT_ROWS_MAX", 5)
    entries, packing, trying = drawn_entries(Random(2)), Shard(LEFT), Shard(LEFT)
    keep(packing)
    keep(trying)
    packing.machine.history.index = GroupIndex(0)
    results = [one for first in range(0, len(entries), 20) for one in packing.apply(*entries[first : first + 20])]
    monkeypatch.setattr(state_machine, "blind_puts_from", len)  # each put gets a trial, and is added alone
    assert [trying.apply(entry)[0] for entry in entries] == results
    kept = list(packing.machine.kept_changes())
    assert kept == list(trying.machine.kept_changes())
    assert list(packing.rows.scan(b"r", b"t")) == list(trying.rows.scan(b"r", b"t"))
    assert packing.machine.history.dropped > 0
    assert len(list(packing.rows.scan(b"p", b"q"))) < 2 * packing.machine.counter / PACK_VERSIONS
    indexed = packing.machine.history.read_indexed(Selection((b"e/",), b"", b""), position_of(1))
    assert list(indexed) == [change for change in kept if b"e/" in change[0][-3:]]
