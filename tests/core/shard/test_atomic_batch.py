"""Atomic batches: all operations of a batch take effect, or none, and only once."""

import pytest
from msgspec import structs

from tests.core.shard.batches import apply, apply_entry, batch, value
from tests.core.shard.shards import Shard
from zkv.core.node.scan_pages import read_page
from zkv.core.shard.atomic_apply import atomic_group_bytes
from zkv.core.shard.atomic_batch import (
    ANY_VERSION,
    Append,
    AtomicBatch,
    AtomicOperation,
    CheckRange,
    CheckVersion,
    appended_key,
)
from zkv.core.shard.commands import (
    ConditionError,
    Delete,
    Failed,
    Increment,
    Incremented,
    Put,
    PutIf,
    ScanGroup,
)
from zkv.core.shardmap.messages import Partitioner
from zkv.ids import ShardId

pytestmark = pytest.mark.rule(29)

NOT_APPLIED = Failed(ConditionError.NOT_APPLIED, 0)


def test_all_operations_take_effect_together() -> None:
    shard = Shard()
    assert apply(shard, batch(1, Put(b"a", b"1"), Increment(b"n", 2), CheckVersion(b"a", 1))) == [
        1,
        Incremented(2, 2),
        1,
    ]
    assert (value(shard, b"a"), value(shard, b"n")) == (b"1", b"2")


@pytest.mark.parametrize(
    ("condition", "reason"),
    [
        (CheckVersion(b"a", 7), Failed(ConditionError.VERSION, 1)),
        (CheckVersion(b"a", 0), Failed(ConditionError.VERSION, 1)),
        (CheckVersion(b"none", ANY_VERSION), Failed(ConditionError.VERSION, 0)),
        (PutIf(b"a", b"x", 9), Failed(ConditionError.VERSION, 1)),
        (Delete(b"a", 9), Failed(ConditionError.VERSION, 1)),
        (Increment(b"text", 1), Failed(ConditionError.NOT_AN_INTEGER, 2)),
        (CheckRange(b"a", b"b", 0, 0), Failed(ConditionError.RANGE, 0)),
    ],
)
def test_failed_operation_undoes_the_others(condition: AtomicOperation, reason: Failed) -> None:
    shard = Shard()
    apply(shard, batch(1, Put(b"a", b"1"), Put(b"text", b"no number")))
    assert apply(shard, batch(3, Put(b"b", b"2"), condition, Delete(b"a"))) == [NOT_APPLIED, reason, NOT_APPLIED]
    assert (value(shard, b"a"), value(shard, b"b")) == (b"1", None)
    version = apply(shard, batch(6, Put(b"b", b"3")))
    assert isinstance(version, list)
    assert version[0] > 2, "versions are never given out twice"


def test_repeated_batch_returns_its_stored_results() -> None:
    shard = Shard()
    group = batch(1, Increment(b"n", 1), Put(b"a", b"1"))
    first = apply(shard, group)
    assert apply(shard, group) == first
    assert value(shard, b"n") == b"1"
    failed = batch(3, Put(b"b", b"1"), CheckVersion(b"a", 99))
    results = apply(shard, failed)
    apply(shard, batch(5, Delete(b"a")))
    assert apply(shard, failed) == results


def test_batches_of_a_group_take_effect_separately() -> None:
    shard = Shard()
    apply(shard, batch(1, Put(b"a", b"1")))
    batches = (
        AtomicBatch(2, (Put(b"b", b"2"), Put(b"c", b"2"))),
        AtomicBatch(4, (Put(b"d", b"2"), CheckVersion(b"a", 99))),
        AtomicBatch(9, (CheckVersion(b"b", 2), Increment(b"a", 1))),
    )
    group = structs.replace(batch(2, Put(b"", b"")), batches=batches)
    results = [2, 3, NOT_APPLIED, Failed(ConditionError.VERSION, 1), 2, Incremented(2, 5)]
    assert apply(shard, group) == results
    assert [value(shard, key) for key in (b"a", b"b", b"c", b"d")] == [b"2", b"2", b"2", None]
    assert apply(shard, structs.replace(group, batches=batches[1:])) == results[2:], "no batch is applied again"
    assert value(shard, b"a") == b"2"


@pytest.mark.parametrize("is_written", [True, False], ids=["in the engine", "in the turn"])
def test_range_fingerprint_covers_rows_of_engine_and_turn(is_written: bool) -> None:
    shard = Shard()
    rows = batch(1, Put(b"p/1", b""), Put(b"p/2", b""), Put(b"q", b""))
    if is_written:
        apply(shard, rows)
        assert apply(shard, batch(4, CheckRange(b"p/", b"p0", 2, 2))) == [2]
    else:
        outcomes = apply_entry(shard, rows, batch(4, CheckRange(b"p/", b"p0", 2, 2)))
        assert outcomes[1] == [2]
    changed = apply_entry(shard, batch(5, Delete(b"p/1")), batch(6, CheckRange(b"p/", b"p0", 2, 2)))
    assert changed[1] == [Failed(ConditionError.RANGE, 2)]


def test_failed_range_check_has_one_result_wherever_turns_end() -> None:
    """The result is stored in the session, so it must be the same on every replica."""
    rows = batch(1, *[Put(b"p/%d" % number, b"") for number in range(4)])
    check = batch(5, CheckRange(b"p/", b"p0", 1, 1))
    one_turn, two_turns = Shard(), Shard()
    apply(two_turns, rows)
    assert apply(two_turns, check) == apply_entry(one_turn, rows, check)[1] == [Failed(ConditionError.RANGE, 0)]


def test_appended_rows_have_their_versions_as_keys() -> None:
    shard = Shard()
    assert apply(shard, batch(1, Append(b"log/", b"one"), Put(b"a", b""), Append(b"log/", b"two"))) == [1, 2, 3]
    repeated = batch(4, Append(b"log/", b"three"))
    assert apply(shard, repeated) == apply(shard, repeated) == [4]
    page = read_page(shard.machine, shard.rows, ScanGroup(1, ShardId(1), 3, 1_000, False, b"", b"", b"log/", 9, False))
    assert page.rows == tuple(
        (appended_key(b"log/", version), version, text) for version, text in ((1, b"one"), (3, b"two"), (4, b"three"))
    )


@pytest.mark.parametrize(
    ("partitioner", "end", "is_accepted"),
    [
        (Partitioner.RANGE, b"", True),
        (Partitioner.RANGE, b"log0", True),
        (Partitioner.RANGE, b"log/m", False),
        (Partitioner.HASH, b"", False),
    ],
)
def test_append_needs_a_shard_with_all_keys_of_the_prefix(
    partitioner: Partitioner, end: bytes, is_accepted: bool
) -> None:
    machine = Shard(partitioner, end=end).machine
    size = atomic_group_bytes(batch(1, Append(b"log/", b"one")), machine.descriptor, machine.partition)
    assert size == (15 if is_accepted else -1)
