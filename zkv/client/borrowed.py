"""A client that uses the connections of another."""

from zkv.client.arguments import deadline_after
from zkv.client.client import Client
from zkv.core.client.durations import Duration


class BorrowedClient(Client):
    """A client with its own timeout on the connections of `lender`, which must stay open."""

    def __init__(self, lender: Client, timeout_s: Duration) -> None:
        self._timeout_ms = deadline_after(timeout_s, 0)
        self._cache, self._io, self._documents = lender._cache, lender._io, None

    def close(self) -> None:
        """Do nothing, because the connections belong to the lender."""
