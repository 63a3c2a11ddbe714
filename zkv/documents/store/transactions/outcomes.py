"""The stored outcome of a session's last transaction, for a repetition of its commit through any gateway.

The row has the key and the value that release 0.2.0 reads. So a second row names its user. Other users with the same id
of a session have rows of their own. All these rows are in one shard.
"""

from typing import Final, NamedTuple

from zkv.core.shard.atomic_batch import AtomicOperation, CheckVersion, PutWithTtl
from zkv.core.shard.key_layout import Row
from zkv.documents.store.layout import requests
from zkv.documents.store.layout.keys import OUTCOME_TTL_MS, PLACEHOLDER_TTL_MS, SLASH, transaction_key
from zkv.documents.store.layout.requests import Steps
from zkv.documents.store.layout.retryable_writes import OutdatedNumber, RetryId

COMMITTED: Final = b"committed"
ABORTED: Final = b"aborted"


class StoredOutcome(NamedTuple):
    """The row of a user's session. `of_owner`: what keeps two attempts from choosing different rows."""

    retry: RetryId
    key: bytes
    row: Row | None
    of_owner: tuple[AtomicOperation, ...] = ()

    @property
    def number(self) -> int:
        """The last transaction that has ended; -1: none."""
        return int(self.row.value.partition(b" ")[0]) if self.row is not None else -1

    @property
    def has_ended(self) -> bool:
        """Whether the transaction has an outcome."""
        return self.number == self.retry.number

    @property
    def is_committed(self) -> bool:
        """Whether the transaction was committed."""
        return self.row is not None and self.row.value == self._value(COMMITTED)

    def operations(self, outcome: bytes) -> list[AtomicOperation]:
        """Store the outcome, on condition that there is no later one."""
        return [PutWithTtl(self.key, self._value(outcome), OUTCOME_TTL_MS, _version(self.row)), *self.of_owner]

    def placeholder(self) -> list[AtomicOperation]:
        """Store a row without an outcome, so that a commit can require a version: see `sessions`."""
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
