"""A shard whose table is being dropped: it refuses writes, and its transactions still end (rule 38)."""

import pytest

from tests.core.shard.merges import LEFT, MEMBERS, RIGHT, Shard, freeze, merged
from tests.core.shard.transactions import BOB, HOME, MINE, TABLE, batch, resolve, restart
from zkv.core.raft.messages import EntryKind, Member, Membership
from zkv.core.shard.commands import EFFECT_NONE, Put, Reason, Rejected
from zkv.core.shard.split import Split
from zkv.core.shard.transactions.records import Participant, ResolveTransactions
from zkv.ids import ReplicaId, ShardId

pytestmark = pytest.mark.rule(38)

OTHER = Participant(TABLE, b"x", b"y")


def close(shard: Shard) -> Shard:
    shard.apply((EntryKind.CLOSE, None))
    return shard


def is_refused(outcome: object) -> bool:
    return isinstance(outcome, Rejected) and (outcome.reason, outcome.effect) == (Reason.UNAVAILABLE, EFFECT_NONE)


def test_writes_prepares_and_commits_behind_the_entry_are_refused_also_after_a_restart() -> None:
    shard = Shard(LEFT)
    shard.write(1, Put(b"d", b"old"))
    close(shard)
    for _ in range(2):
        assert is_refused(shard.write(2, Put(b"d", b"new")))
        assert is_refused(batch(shard, 3, Put(b"d", b"new"), home=HOME))
        assert is_refused(batch(shard, 1, Put(b"d", b"new"), client=BOB, participants=(OTHER,)))
        assert shard.machine.transactions.is_empty
        assert shard.read(b"d") == [(1, b"old")]
        restart(shard)


def test_a_commit_record_ends() -> None:
    shard = Shard(LEFT)
    batch(shard, 1, Put(b"d", b"1"), participants=(OTHER,))
    assert list(close(shard).machine.transactions.commits) == [MINE]
    resolve(shard, ResolveTransactions(released=((MINE, OTHER),)))
    assert not shard.machine.transactions.commits


def test_prepared_writes_are_applied_so_that_two_drops_do_not_wait_for_each_other() -> None:
    shard = Shard(LEFT)
    batch(shard, 3, Put(b"d", b"new"), home=HOME)
    resolve(close(shard), ResolveTransactions(outcomes=((MINE, True),)))
    assert shard.machine.transactions.is_empty
    assert is_refused(shard.write(1, Put(b"d", b"")))


def test_both_halves_of_a_split_are_closed() -> None:
    shard = close(Shard(LEFT))
    new = Membership(1, tuple(Member(ReplicaId(own.replica + 10), own.node, own.incarnation) for own in MEMBERS.voters))
    shard.apply((EntryKind.SPLIT, Split(b"g", LEFT.range_version, MEMBERS.version, ShardId(9), new)))
    result = shard.machine.take_split_result()
    assert result is not None
    assert shard.machine.is_closed
    assert result.metadata == dict(shard.machine.metadata.records())


@pytest.mark.parametrize("is_source", [True, False])
def test_a_merge_with_a_closed_shard_is_closed_and_has_the_commit_records_of_both(*, is_source: bool) -> None:
    target, source = Shard(LEFT), Shard(RIGHT, 6)
    batch(target, 1, Put(b"d", b""), participants=(OTHER,))
    batch(source, 1, Put(b"p", b""), client=BOB, participants=(OTHER,))
    close(source if is_source else target)
    merged(target, source)
    assert len(target.machine.transactions.commits) == 2
    assert is_refused(target.write(1, Put(b"e", b"")))


def test_a_frozen_shard_ignores_the_entry_because_its_copy_may_lack_it() -> None:
    source = Shard(RIGHT, 6)
    freeze(source)
    assert not close(source).machine.is_closed
