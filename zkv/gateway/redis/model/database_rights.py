"""The rights of a client, as a working set checks them."""

from typing import Protocol


class DatabaseRights(Protocol):
    """What a client may do with the databases now. The methods raise RedisError if it may not."""

    def require_read(self, database: int) -> None:
        """Check that the client may read a database."""

    def require_write(self, database: int, key: bytes = b"") -> None:
        """Check that the client may change a database, or this key of it."""
