"""Transactions over several shards, as the replicas of each shard apply them."""

import pytest

from tests.core.shard.merges import LEFT, MEMBERS, RIGHT, Shard, merged
from tests.core.shard.transactions import BOB, HOME, MINE, TABLE, batch, resolve, restart
from zkv.core.raft.messages import EntryKind, Member, Membership
from zkv.core.shard.atomic_batch import Append, AtomicOperation, CheckRange, CheckVersion
from zkv.core.shard.commands import (
    ConditionError,
    Delete,
    Deleted,
    Failed,
    Increment,
    Incremented,
    Put,
    PutIf,
)
from zkv.core.shard.split import Split
from zkv.core.shard.transactions.locks import LOCKED
from zkv.core.shard.transactions.records import CommitShard, Outcome, Participant, ResolveTransactions, TransactionId
from zkv.core.shard.transactions.resolution import outcome_of
from zkv.ids import ReplicaId, ShardId, TableId

pytestmark = [pytest.mark.rule(30, 33), pytest.mark.promise("transactions")]


def outcome(shard: Shard, transaction: TransactionId = MINE) -> Outcome:
    return outcome_of(shard.machine.transactions, shard.machine.sessions, transaction)


@pytest.fixture
def shard() -> Shard:
    """A shard with the keys c to m, with rows d and e and a prepared transaction that writes d and reads e."""
    shard = Shard(LEFT)
    shard.write(1, Put(b"d", b"old"), Put(b"e", b"5"), client=BOB)
    assert batch(shard, 3, Put(b"d", b"new"), CheckVersion(b"e", 2), home=HOME) == [0, 0]
    return shard


def test_prepared_write_is_invisible_until_commit(shard: Shard) -> None:
    assert shard.read(b"d") == [(1, b"old")]
    before = shard.machine.counter
    resolve(shard, ResolveTransactions(outcomes=((MINE, True),)))
    assert shard.read(b"d") == [(before + 1, b"new")], "the version is newer than all from before the commit"
    assert not shard.machine.is_guarded


def test_aborted_transaction_changes_nothing(shard: Shard) -> None:
    resolve(shard, ResolveTransactions(outcomes=((MINE, False),)))
    assert shard.read(b"d") == [(1, b"old")]
    assert not shard.machine.is_guarded


def test_results_of_prepared_operations_have_no_versions() -> None:
    shard = Shard(LEFT)
    results = batch(shard, 3, Increment(b"e", 4), Delete(b"f"), PutIf(b"g", b"", 0), home=HOME)
    assert results == [Incremented(4, 0), Deleted(False, 0), 0]
    resolve(shard, ResolveTransactions(outcomes=((MINE, True),)))
    (number, missing, empty) = shard.read(b"e", b"f", b"g")
    assert number is not None
    assert number[1] == b"4"
    assert missing is None
    assert empty is not None


def test_failed_condition_prepares_nothing() -> None:
    shard = Shard(LEFT)
    failed = batch(shard, 3, Put(b"d", b"1"), CheckVersion(b"e", 9), home=HOME)
    assert failed == [Failed(ConditionError.NOT_APPLIED, 0), Failed(ConditionError.VERSION, 0)]
    assert not shard.machine.transactions.prepared


@pytest.mark.parametrize("operation", [Put(b"d", b""), Increment(b"e", 1), Delete(b"d")])
def test_write_waits_for_lock(shard: Shard, operation: Put | Increment | Delete) -> None:
    assert shard.write(3, operation, client=BOB) is LOCKED
    assert batch(shard, 3, operation, client=BOB) is LOCKED
    resolve(shard, ResolveTransactions(outcomes=((MINE, False),)))
    assert shard.write(3, operation, client=BOB) is not LOCKED


def test_key_without_lock_is_written_at_once(shard: Shard) -> None:
    assert isinstance(shard.write(3, Put(b"f", b""), client=BOB), list)
    assert shard.write(1, Put(b"d", b"old"), client=BOB) == [1], "a stored result needs no lock"


@pytest.mark.parametrize(
    ("operation", "meets_lock"),
    [
        (CheckVersion(b"d", 1), True),
        (CheckRange(b"c", b"e", 1, 1), True),
        (Put(b"e", b""), True),
        (CheckVersion(b"e", 2), False),
        (CheckRange(b"e", b"f", 1, 2), False),
    ],
)
def test_part_of_another_transaction_never_waits(shard: Shard, operation: AtomicOperation, meets_lock: bool) -> None:
    other = CommitShard(TABLE, b"a", 7, 1)
    (result,) = batch(shard, 8, operation, client=BOB, home=other)  # type: ignore[misc]  # the results
    assert (result == Failed(ConditionError.LOCKED, 0)) is meets_lock


def test_range_condition_locks_range_against_writes() -> None:
    shard = Shard(LEFT)
    batch(shard, 3, CheckRange(b"d", b"f", 0, 0), home=HOME)
    assert shard.write(1, Put(b"e", b""), client=BOB) is LOCKED
    assert shard.write(1, Put(b"f", b""), client=BOB) is not LOCKED


def test_locks_survive_restart(shard: Shard) -> None:
    restart(shard)
    assert shard.write(3, Put(b"d", b""), client=BOB) is LOCKED


def test_commit_record_stays_until_all_are_released() -> None:
    shard = Shard(LEFT)
    both = (Participant(TABLE, b"m", b"t"), Participant(TableId(2), b"", b""))
    batch(shard, 1, Put(b"d", b"1"), participants=both)
    assert outcome(shard) is Outcome.COMMITTED
    for released in (Participant(TABLE, b"m", b"p"), Participant(TABLE, b"p", b"")):
        assert MINE in shard.machine.transactions.commits
        resolve(shard, ResolveTransactions(released=((MINE, released),)))
    assert shard.machine.transactions.commits[MINE].participants == both[1:]
    resolve(shard, ResolveTransactions(released=((MINE, Participant(TableId(2), b"", b"")),)))
    assert not shard.machine.transactions.commits
    restart(shard)
    assert not shard.machine.transactions.commits


def test_late_commit_of_aborted_transaction_fails() -> None:
    shard = Shard(LEFT)
    assert outcome(shard) is Outcome.UNDECIDED
    resolve(shard, ResolveTransactions(aborted=(MINE,)))
    assert outcome(shard) is Outcome.ABORTED
    elsewhere = (Participant(TABLE, b"m", b"n"),)
    results = batch(shard, 1, Put(b"d", b"1"), Put(b"e", b"1"), participants=elsewhere)
    assert results == [Failed(ConditionError.ABORTED, 0), Failed(ConditionError.NOT_APPLIED, 0)]
    assert shard.read(b"d") == [None]


def test_committed_transaction_cannot_be_aborted() -> None:
    shard = Shard(LEFT)
    batch(shard, 1, Put(b"d", b"1"), participants=(Participant(TABLE, b"m", b"n"),))
    resolve(shard, ResolveTransactions(aborted=(MINE,)))
    assert outcome(shard) is Outcome.COMMITTED


def test_split_gives_each_half_its_own_locks() -> None:
    shard = Shard(LEFT)
    held = (Put(b"d", b"1"), Put(b"k", b"2"), CheckRange(b"e", b"j", 0, 0))
    batch(shard, 3, *held, home=HOME)
    batch(shard, 1, Put(b"c", b""), client=BOB, participants=(Participant(TABLE, b"x", b"y"),))
    new = Membership(1, tuple(Member(ReplicaId(own.replica + 10), own.node, own.incarnation) for own in MEMBERS.voters))
    shard.apply((EntryKind.SPLIT, Split(b"g", LEFT.range_version, MEMBERS.version, ShardId(9), new)))
    left = shard.machine.transactions
    assert (left.prepared[MINE].writes, left.prepared[MINE].reads) == (((b"d", b"1"),), ((b"e", b"g"),))
    assert list(left.commits) == [TransactionId(BOB, 1)]
    result = shard.machine.take_split_result()
    assert result is not None
    assert len(result.metadata) == 1, "the commit record stays with its key"
    shard.machine.metadata.merge(result.metadata)
    left.load()
    assert left.prepared[MINE].writes == ((b"d", b"1"), (b"k", b"2"))


def test_merge_unites_locks_of_one_transaction(shard: Shard) -> None:
    source = Shard(RIGHT, 6)
    batch(source, 5, Put(b"p", b"2"), home=HOME)
    merged(shard, source)
    assert shard.write(9, Put(b"p", b""), client=BOB) is LOCKED
    resolve(shard, ResolveTransactions(outcomes=((MINE, True),)))
    assert [row and row[1] for row in shard.read(b"d", b"p")] == [b"new", b"2"]


def test_append_waits_for_a_lock_on_its_possible_keys() -> None:
    shard = Shard(LEFT)
    batch(shard, 3, Put(b"d", b""), CheckRange(b"e/\1", b"e0", 0, 0), home=HOME)
    assert batch(shard, 1, Append(b"e/", b"one"), client=BOB) is LOCKED
    assert isinstance(batch(shard, 1, Append(b"f/", b"one"), client=BOB), list)
