"""A changefeed begins after each transaction that had committed before (rule 32)."""

import pytest
from msgspec.structs import replace

from tests.core.node.shard_clocks import batch
from tests.core.node.three_nodes import SHARD, Trio
from tests.core.shard.atomic_groups import as_part
from zkv.core.formats.documents import DOCUMENTS
from zkv.core.raft.messages import EntryKind
from zkv.core.shard.changefeed.messages import BeginChanges, Changes, ReadChanges
from zkv.core.shard.changefeed.records import position_of
from zkv.core.shard.commands import Put, Reason, Written
from zkv.core.shard.transactions.records import CommitShard, ResolveTransactions, encode
from zkv.ids import TableId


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
    assert shard.replies() == [Changes(99, (), position_of(2))]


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
