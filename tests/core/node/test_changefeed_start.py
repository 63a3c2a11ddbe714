"""A changefeed begins after each transaction that had committed before (rule 32)."""

import pytest
from msgspec.structs import replace

from tests.core.node.shard_clocks import batch
from tests.core.node.three_nodes import SHARD, Trio
from tests.core.shard.atomic_groups import as_part
from zkv.core.client.changefeeds.start_rounds import StartRounds
from zkv.core.formats.documents import DOCUMENTS
from zkv.core.node.changefeeds.start_pauses import StartPauses
from zkv.core.raft.messages import EntryKind
from zkv.core.shard.changefeed.messages import BeginChanges, Changes, ChangesBegun, ReadChanges
from zkv.core.shard.changefeed.records import position_of
from zkv.core.shard.commands import Put, Reason, Written
from zkv.core.shard.transactions.records import CommitShard, ResolveTransactions, encode
from zkv.ids import TableId

pytestmark = pytest.mark.rule(32)


class Locked(Trio):
    """A shard in which a transaction with an unknown outcome writes the key `a/1`."""

    def __init__(self, table=DOCUMENTS):
        self.table = table
        super().__init__()
        self.name = self.leader()
        self.node = self.machines[self.name].node
        self.lock(1, b"a/1")
        [self.transaction] = self.node.host.hosted[SHARD].machine.transactions.prepared

    def map(self):
        snapshot = super().map()
        return replace(snapshot, tables=(replace(snapshot.tables[0], name=self.table),))

    def lock(self, number, key):
        part = as_part(batch(number, Put(key, b"")), commit_shard=CommitShard(TableId(2), b"z", number + 9, 1))
        assert isinstance(self.answer(self.name, part)[0], Written)

    def begin(self, prefix, kind=ReadChanges):
        self.ask(self.name, kind(99, SHARD, 1, 700, b"", b"", prefix, b"", 20_000))
        return self.replies()

    def replies(self, wait_ms=100):
        self.pass_ms(wait_ms)
        return [reply for reply in self.answers[self.name] if reply.id == 99]


@pytest.mark.parametrize(("table", "kind"), [(DOCUMENTS, ReadChanges), ("default", BeginChanges)])
def test_feed_begins_after_a_committed_transaction_and_ignores_later_ones(table, kind):
    shard = Locked(table)
    assert shard.begin(b"a/", kind) == []
    shard.lock(2, b"a/2")
    replica = shard.node.host.activate(shard.node.host.hosted[SHARD])
    replica.propose(EntryKind.RESOLVE, encode(ResolveTransactions(((shard.transaction, True),))))
    assert shard.replies() == [(Changes if kind is ReadChanges else ChangesBegun)(99, (), position_of(2))]


def test_feed_begins_before_an_undecided_transaction():
    shard = Locked()
    assert shard.begin(b"") == []
    reads = shard.node.service.reads.locked
    reads.not_committed(shard.transaction, reads.number)
    assert shard.replies() == [Changes(99, (), position_of(1))]


def test_feed_does_not_begin_while_the_outcome_is_unknown():
    shard = Locked()
    shard.begin(b"a/")
    assert [reply.reason for reply in shard.replies(700)] == [Reason.TIMEOUT]


def test_feeds_of_other_prefixes_and_unawaited_feeds_do_not_wait():
    for shard, prefix in ((Locked(), b"b/"), (Locked(), b"0/"), (Locked("default"), b"a/")):
        assert shard.begin(prefix) == [Changes(99, (), position_of(1))]


def test_other_writes_neither_pause_nor_move_the_start():
    shard = Locked("default")
    start = BeginChanges(99, SHARD, 1, 700, b"", b"", b"b/", b"", 20_000, position_of(1), 700)
    assert shard.answer(shard.name, start)[0] == ChangesBegun(99, (), position_of(1))
    assert isinstance(shard.answer(shard.name, batch(2, Put(b"b/1", b"")))[0], Written)
    assert shard.answer(shard.name, replace(start, id=100))[0] == ChangesBegun(100, (), position_of(1))


def test_pauses_share_an_allowance_and_never_join_across_periods():
    pauses = StartPauses()
    paused = [now_ms for now_ms in range(1_500, 4_000, 100) if not pauses.extend(SHARD, 300, now_ms, now_ms)]
    assert paused == [*range(1_500, 1_800, 100), *range(2_000, 2_700, 100)]


@pytest.mark.parametrize(
    ("replies", "is_last"),
    [
        ([((1, 1), b"a"), ((2, 1), b"b")], True),
        ([((1, 1), b"a"), ((2, 1), b"c")], False),
        ([((1, 1), b"a"), ((2, 2), b"b")], False),
        ([((1, 2), b"c")], True),
    ],
    ids=["confirmed", "moved", "split", "one shard"],
)
def test_last_round(replies, is_last):
    rounds = StartRounds(0)
    rounds.add((1, 1), b"a")
    rounds.add((2, 1), b"b")
    rounds.begin_next(1)
    for reply in replies:
        rounds.add(*reply)
    assert (rounds.is_last, rounds.pause_ms) == (is_last, 0)
