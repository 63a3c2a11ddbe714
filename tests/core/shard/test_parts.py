"""The parts of a large transaction, as the replicas of a shard apply them."""

from itertools import combinations, product

import pytest
from msgspec import structs

from tests.core.shard.atomic_groups import atomic_group
from tests.core.shard.merges import LEFT, Shard
from tests.core.shard.transactions import ALICE, BOB, HOME, MINE, TABLE, batch, resolve, restart
from zkv import limits
from zkv.core.raft.messages import EntryKind
from zkv.core.shard.atomic_batch import (
    ANY_VERSION,
    NO_ROW,
    AtomicOperation,
    CheckFirstByte,
    CheckRange,
    PartGroup,
    ReleaseLocks,
)
from zkv.core.shard.commands import MAJORITY, Delete, Put
from zkv.core.shard.transactions.locks import LOCKED
from zkv.core.shard.transactions.records import Participant, ResolveTransactions, remaining
from zkv.ids import ClientId

pytestmark = pytest.mark.rule(54)

FAR = 10 * limits.WINDOW_SEQUENCES


def prepare(shard: Shard, first: int, *operations: AtomicOperation) -> object:
    info = shard.machine.descriptor
    group = atomic_group(1, info.shard, info.range_version, 100, ALICE, first, 1, MAJORITY, False, operations, HOME)
    return shard.apply((EntryKind.BATCH, [PartGroup(*structs.astuple(group), 3)]))[0]


def test_first_outcome_holds_for_all_parts_also_after_a_restart() -> None:
    shard = Shard(LEFT)
    prepare(shard, FAR, Put(b"e", b"2"))
    prepare(shard, 2, Put(b"d", b"1"))
    resolve(shard, ResolveTransactions(((MINE, True),)))
    assert [row is not None for row in shard.machine.read((b"d", b"e"))] == [True, False]
    restart(shard)
    batch(shard, 3, ReleaseLocks(b"b", MINE.sequence))
    resolve(shard, ResolveTransactions(((MINE, False),)))
    assert None not in shard.machine.read((b"d", b"e"))
    assert shard.machine.transactions.is_empty
    assert not shard.machine.metadata


def test_repeated_part_is_prepared_once_and_its_session_stays_small() -> None:
    shard = Shard(LEFT)
    for _ in range(2):
        assert prepare(shard, FAR, Put(b"b", b""), Delete(b"c"), Delete(b"d")) == [0, 0, 0]
    assert len(shard.machine.transactions.parts_of(MINE)) == 1
    assert shard.machine.sessions.get(ClientId(ALICE)).size == 1


def test_repeated_part_reports_the_same_absent_rows() -> None:
    shard, keys = Shard(LEFT), [b"b%03d" % number for number in range(130)]
    batch(shard, 1, *[Put(key, b"s") for key in keys[1::7]], client=BOB)
    checks = [CheckFirstByte(key, ANY_VERSION, b"s", or_absent=True) for key in keys]
    for _ in range(2):
        assert prepare(shard, FAR, *checks) == [0 if key in keys[1::7] else NO_ROW for key in keys]
        restart(shard)
    assert shard.machine.sessions.get(ClientId(ALICE)).size == 3


def test_ranges_of_a_part_lock_exactly_their_keys() -> None:
    shard = Shard(LEFT)
    prepare(shard, 2, *(CheckRange(start, end, 0, 0) for start, end in ((b"e", b"f"), (b"a", b"d"), (b"b", b"c"))))
    keys = (b"0", b"a", b"c1", b"d", b"e1", b"f")
    outcomes = [batch(shard, number, Put(key, b""), client=BOB) for number, key in enumerate(keys, 1)]
    assert [outcome is LOCKED for outcome in outcomes] == [False, True, True, False, True, False]


def test_releases_of_one_entry_remove_exactly_their_keys() -> None:
    def keys_of(ranges: tuple[Participant, ...]) -> set[bytes]:
        keys = (b"0", b"a", b"b", b"c", b"d")
        return {key for key in keys for one in ranges if one.start <= key and (not one.end or key < one.end)}

    ranges = [Participant(TABLE, start, end) for start, end in combinations((b"", b"a", b"b", b"c", b"d", b""), 2)]
    for held, *released in product(ranges, repeat=3):
        assert keys_of(remaining([held], released)) == keys_of((held,)) - keys_of(tuple(released))
