"""Stores whether a session's last transaction was committed, so that a driver can repeat the commit at any gateway.

The row has the key and the value that release 0.2.0 reads, with no room for a user. So a second row names the user that
owns it. Other users with the same session id get rows of their own. All these rows are in one shard.
"""

from typing import Final, NamedTuple

from zkv.core.shard.atomic_batch import AtomicOperation, CheckVersion, PutWithTtl
from zkv.core.shard.key_layout import Row
from zkv.documents.store.layout import requests
from zkv.documents.store.layout.keys import SLASH, transaction_key
from zkv.documents.store.layout.requests import Steps
from zkv.documents.store.layout.retention_times import OUTCOME_TTL_MS, PLACEHOLDER_TTL_MS
from zkv.documents.store.layout.retryable_writes import OutdatedNumber, RetryId

COMMITTED: Final = b"committed"
ABORTED: Final = b"aborted"


class StoredOutcome(NamedTuple):
    """The row with the outcome of a session's last transaction, as it was read for one user.

    `of_owner` has the operations that each write of the row must include. They keep two attempts from choosing
    different rows for the same user.
    """

    retry: RetryId
    key: bytes
    row: Row | None
    of_owner: tuple[AtomicOperation, ...] = ()

    @property
    def number(self) -> int:
        """The `txnNumber` of the last transaction that has ended, or -1 if there is none."""
        return int(self.row.value.partition(b" ")[0]) if self.row is not None else -1

    @property
    def has_ended(self) -> bool:
        """Whether the row records a commit or an abort of the transaction `retry`, and not of an earlier one."""
        return self.number == self.retry.number

    @property
    def is_committed(self) -> bool:
        """Whether the row records that the transaction `retry` was committed. Without an outcome, this is False."""
        return self.row is not None and self.row.value == self._value(COMMITTED)

    def operations(self, outcome: bytes) -> list[AtomicOperation]:
        """Build the operations that store this outcome, on condition that the row has not changed since it was read."""
        return [PutWithTtl(self.key, self._value(outcome), OUTCOME_TTL_MS, _version(self.row)), *self.of_owner]

    def placeholder(self) -> list[AtomicOperation]:
        """Build the operations that store a row without an outcome, so that a commit can require its version.

        `layout.retryable_writes` explains why a commit cannot require an absent row.
        """
        return [PutWithTtl(self.key, b"-1 " + ABORTED, PLACEHOLDER_TTL_MS, 0), *self.of_owner]

    def _value(self, outcome: bytes) -> bytes:
        return b"%d %b" % (self.retry.number, outcome)


def read_outcome(retry: RetryId) -> Steps[StoredOutcome]:
    """Read the outcome of the session's last transaction. Raises OutdatedNumber if that is a later one."""
    first, owner = transaction_key(retry.session), retry.owner.encode()
    named, second = first + SLASH, first + SLASH + owner
    rows: dict[bytes, Row | None] = yield requests.read_rows([first, named, second] if owner else [first])
    if not owner:
        found = StoredOutcome(retry, first, rows[first])
    elif rows[second] is None and ((name := rows[named]) is None or name.value == owner):
        naming = PutWithTtl(named, owner, OUTCOME_TTL_MS, _version(name))
        found = StoredOutcome(retry, first, rows[first], (naming, CheckVersion(second, 0)))
    else:
        found = StoredOutcome(retry, second, rows[second], (CheckVersion(named, _version(rows[named])),))
    if found.number > retry.number:
        raise OutdatedNumber(retry.number, found.number)
    return found


def _version(row: Row | None) -> int:
    return row.version if row is not None else 0
