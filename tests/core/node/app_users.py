"""Three nodes with the table `documents`, and a user with rights on some of its databases."""

from itertools import count

import bson
from msgspec.structs import replace

from tests.core.node.three_nodes import NAMES, SHARD, Trio
from tests.core.node.users import POLICY, adopt, answer, reason_of
from zkv.core.access.rules import Grant, Right, Role
from zkv.core.formats import apps
from zkv.core.shard import atomic_batch as atomic
from zkv.core.shard.atomic_batch import AtomicBatch, AtomicGroup, AtomicOperation
from zkv.core.shard.commands import MAJORITY, Put, ReadGroup, Reason, ScanGroup, Written
from zkv.core.shard.grants.reservations import Reserve
from zkv.core.shard.job_scan import ScanJobs
from zkv.core.shard.key_layout import unpack_row
from zkv.core.shard.key_tallies import TallyKeys, TallyPinned
from zkv.core.shard.read_views import messages as views
from zkv.core.shard.request_groups import Group, GroupReply
from zkv.core.shard.stamped_reads import StampedScan
from zkv.core.shard.transactions.records import CommitShard
from zkv.core.shard.ttl_scan import ScanWithTtls
from zkv.core.shard.waiting.messages import WaitForChange
from zkv.core.shardmap.creation_options import with_options
from zkv.core.shardmap.messages import MapSnapshot
from zkv.documents.store.layout.keys import name_key
from zkv.ids import NodeId, TableId

TWIN = "shop75327"  # has the digits of "shop"
UUID = bytes(16)
CLIENT_ID = bytes(5) + b"\1" * 11
ELSEWHERE = CommitShard(TableId(1), b"z", 1_000, 1)
OWN = b"0123456789abcdef"  # a random id, as release 0.5.0 has chosen them
FOREIGN, DROPPED, UNLISTED, TEAM = [apps.digits_of("shop") + digit * 12 for digit in (b"1", b"2", b"3", b"4")]
HEAD = (1, SHARD, 1, 400)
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


def filled(nodes: AppNodes) -> AppNodes:
    nodes.store(name_row("shop", "orders", OWN), name_row(TWIN, "orders", FOREIGN), name_row("team_a", "c", TEAM))
    nodes.store(Put(b"catalogue/d" + DROPPED, b"bank\0old"), *[Put(one + b"/d1", b"") for one in (OWN, UNLISTED)])
    return nodes


def range_reads(nodes: AppNodes, start: bytes, end: bytes) -> list[Group]:
    check = atomic.CheckRange(start, end, 99, 99)
    return [
        ScanGroup(*HEAD, False, start, end, b"", 10, False),
        views.ScanPinned(*HEAD, 7, NodeId(nodes.first), start, end, 10, True),
        nodes.batch(check),
        WaitForChange(*HEAD, (check,)),
        TallyKeys(*HEAD, False, start, end, b"", 1, False, 9, b"", False),
        TallyPinned(*HEAD, 7, NodeId(nodes.first), start, end, 10, True, 9, None),
        ScanWithTtls(*HEAD, False, start, end, b"", 1, False),
        ScanJobs(*HEAD, False, start, end, b"", 1, False),
        StampedScan(*HEAD, False, start, end, b"", 1, False, False),
        Reserve(*HEAD, 1, 1, (), (), ((start, end),)),
    ]
