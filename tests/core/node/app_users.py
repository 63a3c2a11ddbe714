"""Three nodes with the table `documents`, and a user with rights on some of its databases."""

from itertools import count

import bson
from msgspec.structs import replace

from tests.core.node.three_nodes import NAMES, Trio
from tests.core.node.users import POLICY, adopt, answer, reason_of
from zkv.core.access.rules import Grant, Right, Role
from zkv.core.shard.atomic_batch import AtomicBatch, AtomicGroup, AtomicOperation
from zkv.core.shard.commands import MAJORITY, Put, ReadGroup, Reason, Written
from zkv.core.shard.key_layout import unpack_row
from zkv.core.shard.request_groups import Group, GroupReply
from zkv.core.shard.transactions.records import CommitShard
from zkv.core.shardmap.creation_options import with_options
from zkv.core.shardmap.messages import MapSnapshot
from zkv.documents.store.layout.keys import name_key
from zkv.ids import TableId

TWIN = "shop75327"  # has the digits of "shop"
UUID = bytes(16)
CLIENT_ID = bytes(5) + b"\1" * 11
ELSEWHERE = CommitShard(TableId(1), b"z", 1_000, 1)
GRANTS = (
    Grant(Right.WRITE, "documents.shop.*"),
    Grant(Right.READ, "documents.team_*.*"),
    Grant(Right.WRITE, f"documents.{TWIN}.orders"),
)


def name_row(database: str, name: str, collection: bytes, **fields: object) -> Put:
    row = {"id": collection, "uuid": UUID, "sharded": False, "options": {}, "earlier": [], **fields}
    return Put(name_key(database, name), bson.encode(row))


class AppNodes(Trio):
    """The user has GRANTS."""

    def __init__(self, *, lease_reads: bool = True) -> None:
        super().__init__(lease_reads=lease_reads)
        self._sequences = count(1, 10)
        self.first = self.leader()
        for name in NAMES:
            adopt(self, name, replace(POLICY, roles=(Role("reader", GRANTS),)))

    def map(self) -> MapSnapshot:
        plain, nonce = super().map(), with_options(0, replicas_grow=True, delimiter=b"/")
        return replace(plain, tables=(replace(plain.tables[0], name="documents", nonce=nonce),))

    def batch(self, *operations: AtomicOperation, commit: CommitShard | None = None) -> AtomicGroup:
        first = next(self._sequences)
        batches = (AtomicBatch(first, operations, commit),)
        return AtomicGroup(first, self.info.shard, 1, 5_000, CLIENT_ID, first, MAJORITY, False, batches)

    def store(self, *operations: AtomicOperation, commit: CommitShard | None = None) -> None:
        """Write with all rights."""
        assert isinstance(self.answer(self.first, self.batch(*operations, commit=commit))[0], Written)

    def read(self, key: bytes, *, any_replica: bool = False) -> ReadGroup:
        return ReadGroup(1, self.info.shard, 1, 5_000, any_replica, (key,))

    def version_of(self, key: bytes) -> int:
        machine = self.machines[self.first].node.host.hosted[self.info.shard].machine
        assert machine is not None
        row = machine.rows.get({}, key)
        return 0 if row is None else unpack_row(row).version

    def reply_to(self, group: Group, node: str = "") -> GroupReply:
        """Repeat a request of the user, as a client does, until it is served or denied."""
        for _ in range(100):
            reply = answer(self, node or self.first, group)
            if reason_of(reply) is not Reason.UNAVAILABLE:
                break
        return reply

    def permits(self, group: Group, node: str = "") -> bool:
        reason = reason_of(self.reply_to(group, node))
        assert reason in (None, Reason.ACCESS_DENIED), reason
        return reason is None
