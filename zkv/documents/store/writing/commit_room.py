"""Estimates how many changes of documents fit into one commit, so that a writer computes no change in vain."""

from typing import Final

from zkv.core.client.transactions.size_limit import operation_bytes
from zkv.core.shard.commands import OPERATION_BYTES
from zkv.documents.store.layout import limits
from zkv.documents.store.layout.collection import Collection
from zkv.documents.store.writing.row_operations import Change

_BUCKET_OPERATIONS: Final = 6  # the index row, the count, descriptions, copies and two rows of a session
HOME_OPERATIONS: Final = 64  # with a placement, the index rows and the steps in the homes of the documents
_REPETITION_OPERATIONS: Final = 2  # a copy of the earlier state, and a further row of descriptions


class CommitRoom:
    """The operations and bytes of one commit so far. If the estimate is too low, the commit raises Refused."""

    def __init__(self, collection: Collection) -> None:
        self._copies = 2 if collection.has_roots else 1
        self._most = limits.WRITE_OPERATIONS - (HOME_OPERATIONS if collection.placement else 0)
        self._buckets: set[int] = set()
        self._keys: set[bytes] = set()
        self._operations = 0
        self._size = 0

    def takes(self, change: Change | None, conditions: int = 0) -> bool:
        """Count a change and so many conditions, and return whether they still fit. The first ones always do."""
        is_first = not self._operations
        self._operations += conditions
        if change is not None:
            self._operations += len(change.entries) + (_REPETITION_OPERATIONS if change.key in self._keys else 1)
            self._keys.add(change.key)
            self._buckets.add(change.bucket)
            row = len(change.key) + OPERATION_BYTES + (len(change.after.content) if change.after is not None else 0)
            self._size += self._copies * row + len(change.description) + sum(map(operation_bytes, change.entries))
        operations = self._operations + _BUCKET_OPERATIONS * (len(self._buckets) - 1)
        return is_first or (operations <= self._most and self._size <= limits.WRITE_BYTES)
