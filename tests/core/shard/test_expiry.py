"""Rows with a TTL: they are ordinary rows until an entry moves the shard clock to their expiry time."""

from itertools import count

import pytest

from tests.core.shard.atomic_groups import as_part
from tests.core.shard.batches import apply, batch, value
from tests.core.shard.shards import Shard
from zkv import limits
from zkv.core.raft.messages import EntryKind
from zkv.core.shard import records
from zkv.core.shard.atomic_batch import (
    AtomicOperation,
    CheckRange,
    CheckVersion,
    ExtendTtl,
    IncrementWithTtl,
    PutWithTtl,
    RaiseVersion,
)
from zkv.core.shard.commands import ConditionError, Delete, Failed, Increment, Incremented, Put, PutIf, Result
from zkv.core.shard.expiry.merged_rows import rebased
from zkv.core.shard.expiry.records import (
    AdvanceClock,
    decode_ms,
    encode,
    encode_ms,
    expiry_key,
    partition_key_of,
)
from zkv.core.shard.metadata import ShardMetadata, is_metadata
from zkv.core.shard.transactions.records import CommitShard, ResolveTransactions
from zkv.ids import TableId

pytestmark = pytest.mark.rule(34)

_sequence = count(1)


def write(shard: Shard, *operations: AtomicOperation) -> list[Result]:
    first = next(_sequence)
    for _ in operations[1:]:
        next(_sequence)
    results = apply(shard, batch(first, *operations, lowest=first))
    assert isinstance(results, list)
    return results


def advance(shard: Shard, clock_ms: int) -> None:
    shard.entry(EntryKind.ADVANCE_CLOCK, encode(AdvanceClock(clock_ms)))


def test_row_expires_when_the_shard_clock_reaches_its_time() -> None:
    shard = Shard()
    advance(shard, 1_000)
    write(shard, PutWithTtl(b"a", b"1", 500), Put(b"b", b"2"))
    advance(shard, 1_499)
    assert value(shard, b"a") == b"1"
    advance(shard, 1_500)
    assert (value(shard, b"a"), value(shard, b"b")) == (None, b"2")
    assert write(shard, CheckRange(b"", b"", 1, 2), PutIf(b"a", b"3", 0))[0] == 2
    assert not shard.machine.expirations.is_running


def test_one_step_deletes_a_bounded_number_of_rows(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "EXPIRE_KEYS_MAX", 3)
    shard = Shard()
    write(shard, *[PutWithTtl(b"k%d" % ttl_ms, b"", ttl_ms) for ttl_ms in (50, 20, 40, 10, 30)])
    by_time = shard.machine.expirations.old
    assert [by_time.next_step(clock_ms) for clock_ms in (9, 25, 35, 60)] == [9, 25, 30, 30]
    advance(shard, 30)
    assert by_time.next_step(60) == 60


def test_shard_clock_never_goes_back() -> None:
    shard = Shard()
    advance(shard, 1_000)
    advance(shard, 10)
    write(shard, PutWithTtl(b"a", b"1", 500))
    advance(shard, 600)
    assert value(shard, b"a") == b"1"


@pytest.mark.parametrize(
    ("operation", "is_kept"),
    [
        (Put(b"a", b"2"), True),
        (PutIf(b"a", b"2", 1), True),
        (Increment(b"a", 1), False),
        (ExtendTtl(b"a", 0), True),
        (ExtendTtl(b"a", 1_001), True),
        (ExtendTtl(b"a", 1_000), False),
        (PutWithTtl(b"a", b"2", 1_001), True),
    ],
)
def test_later_write_changes_or_keeps_the_ttl(operation: AtomicOperation, is_kept: bool) -> None:
    shard = Shard()
    write(shard, PutWithTtl(b"a", b"1", 1_000))
    write(shard, operation)
    advance(shard, 1_000)
    assert (value(shard, b"a") is not None) == is_kept


def test_ttl_of_a_deleted_row_does_not_expire_a_new_one() -> None:
    shard = Shard()
    write(shard, PutWithTtl(b"a", b"1", 1_000), Delete(b"a"))
    write(shard, Put(b"a", b"2"))
    advance(shard, 5_000)
    assert value(shard, b"a") == b"2"


def test_extension_keeps_the_version_and_checks_it() -> None:
    shard = Shard()
    assert write(shard, PutWithTtl(b"lock", b"me", 1_000, 0)) == [1]
    assert write(shard, ExtendTtl(b"lock", 5_000, 1)) == [1]
    assert write(shard, PutWithTtl(b"lock", b"you", 1_000, 0)) == [Failed(ConditionError.VERSION, 1)]
    assert write(shard, ExtendTtl(b"lock", 5_000, 7)) == [Failed(ConditionError.VERSION, 1)]
    assert write(shard, ExtendTtl(b"none", 5_000)) == [Failed(ConditionError.VERSION, 0)]
    advance(shard, 4_999)
    assert value(shard, b"lock") == b"me"


def test_failed_batch_changes_no_ttl() -> None:
    shard = Shard()
    write(shard, PutWithTtl(b"a", b"1", 1_000))
    write(shard, ExtendTtl(b"a", 0), PutIf(b"a", b"x", 99))
    advance(shard, 1_000)
    assert value(shard, b"a") is None


def test_repeated_write_does_not_remove_a_later_ttl() -> None:
    shard = Shard()
    shard.write(1, Put(b"a", b"1"))
    apply(shard, batch(2, PutWithTtl(b"a", b"2", 1_000)))
    shard.write(1, Put(b"a", b"1"), retry=True)
    advance(shard, 1_000)
    assert value(shard, b"a") is None


def test_ttls_survive_a_restart() -> None:
    shard = Shard()
    advance(shard, 300)
    write(shard, PutWithTtl(b"a", b"1", 1_000), PutWithTtl(b"n", b"1", 2_000))
    shard.machine = shard.restarted()
    assert shard.machine.expirations.is_running
    advance(shard, 1_300)
    assert (value(shard, b"a"), value(shard, b"n")) == (None, b"1")
    assert write(shard, Increment(b"n", 1)) == [Incremented(2, 3)]


@pytest.mark.parametrize("length", [1, 14, 15, 16, 17])
def test_expiry_record_is_never_a_session(length: int) -> None:
    key = b"\0" * length
    assert is_metadata(expiry_key(key))
    assert partition_key_of(expiry_key(key)) == key


def test_split_divides_the_ttls_and_copies_the_clock() -> None:
    metadata = ShardMetadata([(b"t", encode_ms(7)), (expiry_key(b"a"), encode_ms(8)), (expiry_key(b"m"), encode_ms(9))])
    assert metadata.split(b"m") == {b"t": encode_ms(7), expiry_key(b"m"): encode_ms(9)}
    assert dict(metadata.records()) == {b"t": encode_ms(7), expiry_key(b"a"): encode_ms(8)}


def test_merge_keeps_the_remaining_time_of_each_row() -> None:
    source = {b"t": encode_ms(1_000_000), expiry_key(b"a"): encode_ms(1_000_500)}
    merged = rebased(source, 20, 0)
    assert {key: decode_ms(stored) for key, stored in merged.items()} == {expiry_key(b"a"): 520}


def test_raised_version_counter_changes_no_row_and_no_ttl() -> None:
    shard = Shard()
    write(shard, PutWithTtl(b"a", b"1", 500))
    assert write(shard, RaiseVersion(b"a", 1_000)) == [1_000]
    assert write(shard, RaiseVersion(b"a", 10), Put(b"b", b"2")) == [1_000, 1_001]
    assert value(shard, b"a") == b"1"
    advance(shard, 500)
    assert value(shard, b"a") is None


@pytest.mark.parametrize(
    ("operations", "ttl_ms"),
    [
        ([Increment(b"a", 1)], 1_000),
        ([Increment(b"a", 1), Increment(b"a", 1)], 1_000),
        ([IncrementWithTtl(b"a", 1, 50)], 1_000),
        ([Put(b"a", b"0"), IncrementWithTtl(b"a", 1, 50)], None),
        ([Delete(b"a"), IncrementWithTtl(b"a", 1, 50), IncrementWithTtl(b"a", 1, 70)], 50),
        ([CheckVersion(b"a", 1)], 1_000),
        ([PutIf(b"a", b"2", 1)], None),
        ([Put(b"a", b"2"), Increment(b"a", 1)], None),
        ([Delete(b"a"), Increment(b"a", 1)], None),
        ([PutWithTtl(b"a", b"2", 50), Increment(b"a", 1)], 50),
        ([PutWithTtl(b"a", b"2", 50), Put(b"a", b"2")], None),
        ([Increment(b"a", 1), PutWithTtl(b"a", b"2", 2_000)], 2_000),
    ],
)
def test_part_of_a_transaction_changes_ttls_as_a_plain_batch(
    operations: list[AtomicOperation], ttl_ms: int | None
) -> None:
    plain, prepared = Shard(), Shard()
    for shard in (plain, prepared):
        write(shard, PutWithTtl(b"a", b"1", 1_000))
    write(plain, *operations)
    commit = CommitShard(TableId(1), b"0", 1_000, 1)
    part = as_part(batch(500, *operations, lowest=500), commit_shard=commit)
    assert isinstance(apply(prepared, part), list)
    resolve = ResolveTransactions(outcomes=((part.batches[0].transaction(part.client), True),))
    prepared.entry(EntryKind.RESOLVE, records.encode(resolve))
    expected = {} if ttl_ms is None else {b"a": ttl_ms}
    assert plain.machine.expirations.old.by_key == prepared.machine.expirations.old.by_key == expected
