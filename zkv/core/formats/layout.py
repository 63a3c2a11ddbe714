"""The questions that quotas and full disks ask about a row. Each format answers them in a subclass of `Layout`."""

from typing import NamedTuple


class Weight(NamedTuple):
    """What a row counts for in a full table, where `data` must not grow, and `bookkeeping` only up to a limit."""

    data: int = 0
    bookkeeping: int = 0


class Layout:
    """Tells quotas what the rows of a table or key group mean. In this base class, each row is data and stands alone.

    The subclasses know the tables of the Redis gateway, of documents and of queues. There, some rows are dependents,
    which are part of another row's value. Others are bookkeeping, which even a full table must accept.

    `has_queues`: workers move rows or elements before they delete them. `gateway_rows`: see `is_of_gateway`.
    """

    def __init__(
        self, gateway_rows: tuple[bytes, ...] = (), *, has_dependents: bool = False, has_queues: bool = False
    ) -> None:
        self.has_dependents = has_dependents
        self.has_queues = has_queues
        self._gateway_rows = gateway_rows

    def of_group(self, key: bytes) -> "Layout":
        """The layout that weighs the rows of this key's group. Only the layout of a whole table can have dependents."""
        return self

    def is_of_gateway(self, key: bytes) -> bool:
        """Whether a gateway must write the row in order to serve, or to drop tables. Such rows are few."""
        return key.startswith(self._gateway_rows)

    def is_dependent(self, key: bytes) -> bool:
        """Whether the row is a part of another one's value. It counts in that row, and is evicted only after it."""
        return False

    def dependents(self, key: bytes, value: bytes) -> bytes:
        """Return the key prefix of the rows that hold parts of this row's value, or b"" if there are none.

        No later value has the same prefix. Of a large value, `value` has only the first bytes. If a row has the prefix
        as its key, the dependents have been renamed, and its value is the key of the row that has got them.
        """
        return b""

    def is_owner(self, key: bytes) -> bool:
        """Whether the key is that of an owner row: it equals the prefix of renamed dependents (see `dependents`)."""
        return False

    def dependent_bytes(self, key: bytes, value: bytes) -> int:
        """The size of this row's dependents, as the row records it. They can be in other shards."""
        return 0

    def is_bookkeeping(self, key: bytes, value: bytes) -> bool:
        """Whether reads or deletions need to write this row, so that a full table accepts it."""
        return False

    def is_large_bookkeeping(self, key: bytes) -> bool:
        """Whether a large value with this key is bookkeeping, which weighs nothing."""
        return False

    def precedes_deletion(self, key: bytes, value: bytes) -> bool:
        """Whether the row is bookkeeping that a deletion must store before its own batch."""
        return False

    def is_marker(self, key: bytes, value: bytes) -> bool:
        """Whether the row only stands for an absent one, until a gateway deletes it. It is not evicted."""
        return False

    def is_record(self, key: bytes, value: bytes) -> bool:
        """Whether the row is the state of a job, which workers must move until they can delete the job."""
        return False

    def weight(self, key: bytes, value: bytes) -> Weight:
        """Return the bytes that a row counts as data and as bookkeeping in a full table. Not for large values."""
        return Weight() if self.is_of_gateway(key) else Weight(len(key) + len(value))

    def is_temporary(self, key: bytes) -> bool:
        """Whether pieces uploaded for this key are a temporary copy that a deletion needs.

        A full table does not count them unless a row names them.
        """
        return False
