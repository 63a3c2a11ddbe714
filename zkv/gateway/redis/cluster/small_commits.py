"""Sends a commit with a few operations in one shard as one atomic batch, without the client's transactions.

The shard gets the same batch as from a transaction. But the client needs no state of a commit for it, which makes a
command such as LPUSH cheaper. The client retries it under the same sequence numbers (rule 12).
"""

from typing import Final

from zkv.core.client.request import WRITE, AtomicRequest, CommitRequest
from zkv.core.shard.atomic_batch import CheckVersion, PutWithTtl
from zkv.core.shard.commands import MAJORITY, Delete, Put
from zkv.gateway.redis.model.rows import SLOT_BYTES
from zkv.limits import SMALL_WORK_BYTES

_OPERATIONS_MAX: Final = 8
_KINDS: Final = frozenset({CheckVersion, Put, PutWithTtl, Delete})


class SmallCommits:
    """Chooses the commits that are worth a try as one batch. Only the client knows whether their keys share a shard.

    `divided`: the tables in which a batch has met several shards. There, only the commits within one hash slot are
    tried. This is a hint: a wrong choice costs time, and changes no result.
    """

    def __init__(self) -> None:
        self.divided: set[str] = set()

    def batch_of(self, commit: CommitRequest[None]) -> AtomicRequest[None] | None:
        """Return the commit as one batch, or None if it is not worth a try. The batch can fail with SeveralShards.

        The result is None for a large commit, several tables, an operation outside _KINDS, or several hash
        slots of a table in `divided`.
        """
        if len(commit.items) > _OPERATIONS_MAX or commit.size > SMALL_WORK_BYTES:
            return None
        tables, operations = zip(*commit.items, strict=True)
        table = tables[0]
        if tables.count(table) < len(tables) or not _KINDS.issuperset(map(type, operations)):
            return None
        if table in self.divided and len({operation.key[:SLOT_BYTES] for operation in operations}) > 1:
            return None
        return AtomicRequest(WRITE, table, MAJORITY, operations, commit.convert, commit.size, single=False)
