"""The state of MULTI and WATCH in one connection."""

from collections.abc import Callable, Sequence
from typing import Final

from zkv.gateway.redis.engine.command_batch import Call
from zkv.gateway.redis.model.row_store import RowAddress
from zkv.gateway.redis.protocol import limits
from zkv.gateway.redis.protocol.replies import RedisError, above_limit
from zkv.gateway.redis.server.sessions.state.held_bytes import ITEM_BYTES, HeldBytes

_NO_VERSION: Final = -1  # no row has this version, so EXEC fails if a watched key needs it
_WORD_BYTES: Final = 48  # the memory of an argument, besides its text


class Transaction:
    """The commands that a client has queued for EXEC, and the keys that it watches.

    Invariants:
    - `calls` is empty unless `is_open`; it is also empty after an error, and EXEC then runs nothing
    - the memory of `calls` and `watched` counts in the budget of the connection, through `hold` (see Wire)

    Fields:
    - `is_open`: MULTI was sent, and no EXEC or DISCARD since
    - `has_error`: a command could not be queued
    - `database` is that of the last queued SELECT, or None
    - `watched` has the versions that EXEC requires of metadata rows; keys are watched before MULTI
    """

    def __init__(self, hold: Callable[[int], bool]) -> None:
        self.is_open = False
        self.has_error = False
        self.calls: list[Call] = []
        self.database: int | None = None
        self.watched: dict[RowAddress, int] = {}
        self._key_count = 0  # of `calls`
        self._queue_bytes = HeldBytes("queue", hold)
        self._watch_bytes = HeldBytes("watch", hold)

    def add(self, call: Call) -> None:
        """Queue a command for EXEC, unless an earlier one has failed. Raises RedisError above a limit."""
        if len(self.calls) >= limits.TRANSACTION_COMMANDS_MAX:
            raise RedisError(f"ERR a transaction has at most {limits.TRANSACTION_COMMANDS_MAX} commands")
        self._key_count += len(call.command.keys(call.arguments))
        if self._key_count > limits.KEYS_MAX:
            raise above_limit("the transaction", limits.KEYS_MAX, "keys")
        if not self.has_error:
            self._queue_bytes.add(ITEM_BYTES + sum(map(len, call.arguments)) + _WORD_BYTES * len(call.arguments))
            self.calls.append(call)

    def fail(self) -> None:
        """Let EXEC fail if a transaction is open, and free its commands."""
        self.has_error = self.is_open
        self.calls.clear()  # the traceback of an error can keep this list until a garbage collection
        self._queue_bytes.release()

    def end(self) -> None:
        """Forget the queued commands and the watched keys. A caller that has read `calls` or `watched` keeps them."""
        self.is_open = False
        self.has_error = False
        self.calls = []
        self.database = None
        self._key_count = 0
        self._queue_bytes.release()
        self.unwatch()

    def reserve(self, addresses: Sequence[RowAddress]) -> None:
        """Count the memory of keys that the caller adds to `watched`. Raises RedisError."""
        self._watch_bytes.add(sum([len(address.key) + ITEM_BYTES for address in addresses]))

    def unwatch(self) -> None:
        """Forget the watched keys."""
        self.watched = {}
        self._watch_bytes.release()

    def user_changed(self) -> None:
        """Let EXEC fail if an earlier user has opened the transaction, or has watched a key."""
        self.fail()
        self.watched = dict.fromkeys(self.watched, _NO_VERSION)
