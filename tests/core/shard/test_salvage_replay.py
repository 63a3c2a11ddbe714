"""Random logs, applied to a sound replica and to one with lost rows: outside the lost keys, both agree (rule 77)."""

from random import Random

import pytest
from msgspec.structs import replace

from zkv.core.raft.messages import Entry, EntryKind, Membership
from zkv.core.shard import atomic_batch as a
from zkv.core.shard.commands import Delete, Increment, Put, PutIf, WriteGroup
from zkv.core.shard.descriptor import ShardDescriptor
from zkv.core.shard.eviction import EvictRows
from zkv.core.shard.expiry.records import Expire
from zkv.core.shard.key_layout import VERSION_BYTES, row_range, unpack_row
from zkv.core.shard.records import ReplicaRecord, encode
from zkv.core.shard.salvage.key_ranges import only
from zkv.core.shard.salvage.known_rows import stored_rows
from zkv.core.shard.salvage.records import Unknown
from zkv.core.shard.salvage.replay import Replay
from zkv.core.shard.state_machine import ShardStateMachine
from zkv.core.shard.transactions.records import CommitShard, ResolveTransactions
from zkv.storage.memory import MemoryEngine

KEYS = [b"k%d" % number for number in range(10)]
RARE_SEEDS = (2513, 2946)  # a lost row has expired before its deletion; a group that met a lock has a high `lowest`
UNUSED = 1 << 30


def machine_on(engine: MemoryEngine) -> ShardStateMachine:
    return ShardStateMachine(
        1, ReplicaRecord(ShardDescriptor(1, 1, b"", b"", 1, Membership(1, ())), 1), engine, bytes, bytes
    )


def rows_of(machine: ShardStateMachine, turn: dict) -> dict[bytes, bytes]:
    return dict(stored_rows(machine, turn, b"", b""))


class SoundReplica:
    """Draws entries whose conditions mostly hold, and applies them."""

    def __init__(self, rng: Random) -> None:
        self.rng, self.engine = rng, MemoryEngine()
        self.machine = machine_on(self.engine)
        self.groups: list = []
        self.has_ttls = rng.random() < 0.5

    def step(self) -> Entry:
        (kind, payload), turn = self._draw(), {}
        entry = Entry(1, self.machine.applied.index + 1, kind, encode(payload))
        self.machine.apply(entry, turn, None)
        self.machine.finish(turn)
        self.engine.apply(turn)
        return entry

    def _draw(self) -> tuple[EntryKind, object]:
        rng, draw, index = self.rng, self.rng.random(), self.machine.applied.index
        if self.has_ttls and (draw < 0.1 or not index):
            return EntryKind.EXPIRE, Expire(index, index, tuple(rng.sample(KEYS, 2)))
        if draw < 0.3 and (prepared := list(self.machine.transactions.prepared)):
            return EntryKind.RESOLVE, ResolveTransactions(((rng.choice(prepared), rng.random() < 0.7),))
        if draw > 0.95:
            return EntryKind.EVICT_ROWS, EvictRows(1, False, (self._row(),))
        if draw > 0.8 and self.groups:
            return EntryKind.BATCH, [replace(rng.choice(self.groups[-6:]), retry=rng.random() < 0.5)]
        self.groups.append(self._group(10 * index + 1))
        return EntryKind.BATCH, self.groups[-1:]

    def _row(self) -> tuple[bytes, int]:
        key = self.rng.choice(KEYS)
        version = unpack_row(self.machine.rows.get({}, key) or b"").version
        return key, self.rng.choice([version] * 4 + [0, self.machine.counter])

    def _group(self, first: int) -> WriteGroup | a.AtomicGroup:
        rng = self.rng
        kind, client, lowest = rng.choice("wwwaap"), rng.choice([b"c", b"d"]) * 16, max(1, first - 50)
        some = [tuple(self._operation(kind) for _ in range(rng.randint(1, 2))) for _ in range(rng.randint(1, 2))]
        if kind == "w":
            return WriteGroup(1, 1, 1, 1, client, first, lowest, -1, False, some[0])
        batches = [
            a.AtomicBatch(sequence, operations, CommitShard(2, b"", sequence, 1) if kind == "p" else None)
            for sequence, operations in zip((first, first + 5), some, strict=False)
        ]
        if kind == "a" and rng.random() < 0.2 and (prepared := list(self.machine.transactions.prepared)):
            client, sequence = rng.choice(prepared)
            batches = [a.AtomicBatch(first, (a.ReleaseLocks(b"k", sequence),))]
        return a.AtomicGroup(1, 1, 1, 1, client, lowest, -1, False, tuple(batches))

    def _operation(self, kind: str) -> object:
        (key, version), value, ttl_ms = self._row(), b"%d" % self.rng.getrandbits(40), self.rng.randint(1, 20)
        choices = [
            *[Put(key, value)] * 3,
            PutIf(key, value, version),
            Delete(key),
            Delete(key, version),
            Increment(key, 1),
        ]
        if kind != "w":
            choices += [a.CheckVersion(key, version), a.CheckRange(key, key + b"z", int(version > 0), version)]
        if kind != "w" and self.has_ttls:
            choices += [a.PutWithTtl(key, value, ttl_ms), a.PutWithTtl(key, value, ttl_ms, version)] * 2
            choices += [a.IncrementWithTtl(key, 1, ttl_ms)]
        if kind == "a":
            choices += [a.Append(key, value), *[a.ExtendTtl(key, ttl_ms)] * self.has_ttls]
        return self.rng.choice(choices)


def known_share(seed: int) -> float:
    """Compare both replicas after each entry, and return the share of the keys that are known at the end."""
    sound, engine, turn = SoundReplica(Random(seed)), MemoryEngine(), {}
    for _ in range(20):
        sound.step()
    lost = only(sound.rng.choice(KEYS))
    engine.apply(dict(sound.engine.scan(b"", b"\xff")))
    engine.delete_range(*row_range(1, *lost))
    damaged = machine_on(engine)
    replay = Replay(damaged, turn, Unknown((lost,)), UNUSED)
    for _ in range(30):
        replay.apply(sound.step())
        expected, found = rows_of(sound.machine, {}), rows_of(damaged, turn)
        for key, row in found.items():
            if not damaged.rows.is_gone(key, row):
                assert row[VERSION_BYTES:] == expected.get(key, b"")[VERSION_BYTES:], seed
                assert row == expected[key] or unpack_row(row).version > UNUSED, seed
        for key in expected.keys() - found.keys():
            assert replay.rows.lost.has(key) or damaged.rows.is_gone(key, expected[key]), seed
    return sum(not replay.rows.lost.has(key) for key in KEYS) / len(KEYS)


@pytest.mark.slow
def test_each_row_is_right_or_listed_as_lost() -> None:
    shares = [known_share(seed) for seed in (*range(400), *RARE_SEEDS)]
    assert 0.7 < sum(shares) / len(shares) < 1


@pytest.mark.parametrize(("first", "kept"), [(0, {b"free", b"later"}), (1, {b"later"})], ids=["prepare", "resolve"])
def test_put_that_a_lost_lock_has_refused_is_not_applied(first: int, kept: set[bytes]) -> None:
    def put(key: bytes, sequence: int) -> tuple[EntryKind, object]:
        return EntryKind.BATCH, [WriteGroup(1, 1, 1, 1, b"d" * 16, sequence, 1, -1, False, (Put(key, b"v"),))]

    prepare = a.AtomicBatch(1, (Put(b"locked", b"v"),), CommitShard(2, b"", 1, 1))
    steps = [
        (EntryKind.BATCH, [a.AtomicGroup(1, 1, 1, 1, b"c" * 16, 1, -1, False, (prepare,))]),
        put(b"locked", 1),
        put(b"free", 2),
        (EntryKind.RESOLVE, ResolveTransactions(((prepare.transaction(b"c" * 16), False),))),
        put(b"later", 3),
    ]
    log = [Entry(1, index, kind, encode(payload)) for index, (kind, payload) in enumerate(steps, 1)]
    damaged, turn = machine_on(MemoryEngine()), {}
    replay = Replay(damaged, turn, Unknown(lacks_state=True), UNUSED)
    replay.find_lost_locks(log[first:], applied=1)
    for entry in log[1:]:
        replay.apply(entry)
    assert set(rows_of(damaged, turn)) == kept
    assert all(map(replay.rows.lost.has, {b"locked", b"free"} - kept))
