"""Finds the documents that a unique index would refuse, without building it."""

from collections.abc import Iterator
from itertools import groupby, pairwise
from typing import Any, Final

from zkv.documents.spilling.sorter import Sorter
from zkv.documents.spilling.temporary_files import Disk
from zkv.documents.store.indexes.entries import entries_of
from zkv.documents.store.layout.bson_codec import Document, decode, encode
from zkv.documents.store.layout.collection import Index

_EXAMPLES: Final = 5


class DuplicateFinder:
    """Takes each document once, and sorts their entries. Temporary files keep the memory bounded."""

    def __init__(self, index: Index, disk: Disk) -> None:
        self.name = index.name
        self._index = index
        self._disk = disk
        self._entries: Sorter[tuple[bytes, bytes]] = Sorter(disk, "")

    def add(self, document: Document) -> None:
        """Take a stored document. Raises DocumentError if the index cannot hold it."""
        owner = encode({"_id": document["_id"]})
        for values in entries_of(self._index, document).values:
            self._entries.add(values, (values, owner))

    def result(self) -> tuple[int, list[Any]]:
        """Return how many documents share a value with another one, and some of their ids. This works once."""
        owners: Sorter[bytes] = Sorter(self._disk, "")  # a document with an array can share several values
        examples: list[bytes] = []
        for owner in self._sharing():
            owners.add(owner, owner)
            if len(examples) < _EXAMPLES and owner not in examples:
                examples.append(owner)
        return sum(1 for _ in groupby(owners.items())), [decode(owner)["_id"] for owner in examples]

    def _sharing(self) -> Iterator[bytes]:
        for (values, owner), (next_values, next_owner) in pairwise(self._entries.items()):
            if values == next_values:
                yield from (owner, next_owner)
