"""Replicated records of a shard beside its rows and sessions, such as prepared writes and the shard clock.

They are stored in the space of the sessions, and so they travel with the sessions: in snapshots, to the new shard of a
split, and through a merge. A key of SESSION_KEY_BYTES is a session; every other length is metadata. The first byte of a
key is its kind.
"""

from collections.abc import Iterable, Iterator, Mapping
from typing import Final

from zkv.core.shard.expiry.records import partition_key_of
from zkv.core.shard.large_values.records import key_of_upload
from zkv.core.shard.transactions.records import merge_record, split_record

SESSION_KEY_BYTES: Final = 16  # a client id


def is_metadata(key: bytes) -> bool:
    """Whether a key of the session space is metadata, not a client id."""
    return len(key) != SESSION_KEY_BYTES


class ShardMetadata:
    """All metadata records of one replica, in memory and by key.

    Only applied entries change them, in the same way on every replica. `take_changes` returns what must be stored.
    """

    def __init__(self, stored: Iterable[tuple[bytes, bytes]]) -> None:
        self._records = dict(stored)
        self._changes: dict[bytes, bytes | None] = {}

    def __len__(self) -> int:
        return len(self._records)

    def get(self, key: bytes) -> bytes | None:
        """The record under this key, or None."""
        return self._records.get(key)

    def of_kind(self, kind: bytes) -> Iterator[tuple[bytes, bytes]]:
        """All records whose key begins with `kind`, in the order in which they were added."""
        return ((key, value) for key, value in self._records.items() if key.startswith(kind))

    def records(self) -> Iterable[tuple[bytes, bytes]]:
        """All records."""
        return self._records.items()

    def put(self, key: bytes, value: bytes) -> None:
        """Add or replace a record in memory, and note it for `take_changes`."""
        assert is_metadata(key), "the key is that of a session"
        self._records[key] = self._changes[key] = value

    def delete(self, key: bytes) -> None:
        """Delete a record, if there is one."""
        if self._records.pop(key, None) is not None:
            self._changes[key] = None

    def take_changes(self) -> dict[bytes, bytes | None]:
        """Return and forget the records that have changed since the last call. None marks a deleted record."""
        changes, self._changes = self._changes, {}
        return changes

    def split(self, at: bytes) -> dict[bytes, bytes]:
        """Keep the records for the partition keys below `at`, and return those of the new shard.

        A record that concerns both shards is divided or copied.
        """
        others: dict[bytes, bytes] = {}
        for key, value in list(self._records.items()):
            row_key = partition_key_of(key) or key_of_upload(key)
            if row_key is None:
                mine, other = split_record(key, value, at)
            else:
                mine, other = (value, None) if row_key < at else (None, value)
            if other is not None:
                others[key] = other
            if mine is None:
                self.delete(key)
            elif mine != value:
                self.put(key, mine)
        return others

    def merge(self, others: Mapping[bytes, bytes]) -> None:
        """Add the records of a merged shard. Two records under the same key are combined into one."""
        for key, value in others.items():
            mine = self._records.get(key)
            self.put(key, value if mine is None else merge_record(key, mine, value))
