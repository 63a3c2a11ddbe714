"""Stores whether a session's last transaction was committed, so that a driver can repeat the commit at any gateway.

A repeated commit names only its session, so the search begins at the session's row. That row has either the outcome,
or a pointer to a nearby row, which lies beside the collections that the session writes. A commit that writes only these
collections and the nearby row needs one phase.

Invariants:

- One row has the outcome. Each write of an outcome requires the version of that row, and replaces or deletes it.
- A nearby row is created and deleted only together with a write of the session's row.
- A pointer outlasts its nearby row. Each write of the pointer leaves a mark with a short TTL, and the nearby row is
  written alone only while that mark exists. So a session that alternates between databases also moves its row rarely.

The key and the value of the session's row have no room for a user. So a second row names the
user that owns it. Other users with the same session id get rows of their own, in the same shard.
"""

from collections.abc import Iterable
from typing import Final, NamedTuple

from zkv.core.formats.apps import DIGITS
from zkv.core.shard.atomic_batch import ANY_VERSION, AtomicOperation, CheckVersion, PutWithTtl
from zkv.core.shard.commands import Delete
from zkv.core.shard.key_layout import Row
from zkv.documents.meter import each
from zkv.documents.store.layout import requests
from zkv.documents.store.layout.keys import SLASH, collection_id_of, nearby_outcome_keys, transaction_key
from zkv.documents.store.layout.requests import Steps
from zkv.documents.store.layout.retention_times import OUTCOME_TTL_MS, PLACEHOLDER_TTL_MS
from zkv.documents.store.layout.retryable_writes import OutdatedNumber, RetryId

COMMITTED: Final = b"committed"
ABORTED: Final = b"aborted"
_POINTER: Final = b"%d at " % 2**63  # above each `txnNumber`; the digits of the nearby row follow
_POINTER_TTL_MS: Final = 2 * OUTCOME_TTL_MS
_MARK_TTL_MS: Final = 600_000


class StoredOutcome(NamedTuple):
    """The rows with the outcome of a session's last transaction, as they were read for one user.

    `row` is the session's row, and `nearby` the row to which it points. `is_marked` says that the pointer is recent.
    `of_owner` has the operations that each write of the session's row must include. They keep two attempts from
    choosing different rows for the same user.
    """

    retry: RetryId
    key: bytes
    row: Row | None
    of_owner: tuple[AtomicOperation, ...] = ()
    nearby: Row | None = None
    is_marked: bool = False

    @property
    def digits(self) -> bytes:
        """The digits of the nearby row, or b"" if the session's row is no pointer."""
        return self.row.value.partition(_POINTER)[2] if self.row is not None else b""

    @property
    def number(self) -> int:
        """The `txnNumber` of the last transaction that has ended, or -1 if there is none."""
        return int(self._stored.partition(b" ")[0] or -1)

    @property
    def has_ended(self) -> bool:
        """Whether the row records a commit or an abort of the transaction `retry`, and not of an earlier one."""
        return self.number == self.retry.number

    @property
    def is_committed(self) -> bool:
        """Whether the row records that the transaction `retry` was committed. Without an outcome, this is False."""
        return self._stored == self._value(COMMITTED)

    def operations(self, outcome: bytes, digits: bytes | None) -> list[AtomicOperation]:
        """Build the operations that store this outcome, on condition that no other one was stored since the read.

        Unless the pointer is recent, the outcome moves to `digits`, or into the session's row if they are empty. With
        None it always goes into the session's row.
        """
        value, old = self._value(outcome), nearby_outcome_keys(self.key, self.digits)[0]
        if self.nearby is not None and self.is_marked and digits is not None:
            return [PutWithTtl(old, value, OUTCOME_TTL_MS, self.nearby.version)]
        operations = list(self.of_owner)
        if self.nearby is not None and digits != self.digits:
            operations.append(Delete(old, self.nearby.version))
        if not digits:
            return [PutWithTtl(self.key, value, OUTCOME_TTL_MS, _version(self.row)), *operations]
        new, mark = nearby_outcome_keys(self.key, digits)
        return [
            PutWithTtl(self.key, _POINTER + digits, _POINTER_TTL_MS, _version(self.row)),
            *operations,
            PutWithTtl(new, value, OUTCOME_TTL_MS, _version(self.nearby) if new == old else ANY_VERSION),
            PutWithTtl(mark, self.retry.owner.encode(), _MARK_TTL_MS),
        ]

    def placeholder(self) -> list[AtomicOperation]:
        """Build the operations that store a row without an outcome, so that a commit can require its version.

        `layout.retryable_writes` explains why a commit cannot require an absent row.
        """
        return [PutWithTtl(self.key, b"-1 " + ABORTED, PLACEHOLDER_TTL_MS, 0), *self.of_owner]

    @property
    def _stored(self) -> bytes:
        row = self.nearby if self.digits else self.row
        return row.value if row is not None else b""

    def _value(self, outcome: bytes) -> bytes:
        return b"%d %b" % (self.retry.number, outcome)


def common_digits(keys: Iterable[bytes]) -> bytes:
    """The digits with which all these keys begin, if they are those of unsharded collections. Otherwise b""."""
    found = {key[:DIGITS] if key.startswith(SLASH, len(collection_id_of(key))) else b"" for key in each(list(keys))}
    return found.pop() if len(found) == 1 else b""


def read_outcome(retry: RetryId, likely: bytes = b"") -> Steps[StoredOutcome]:
    """Read the outcome of the session's last transaction. Raises OutdatedNumber if that is a later one.

    If the session's row points to the digits `likely`, one round trip is enough.
    """
    found = None
    while found is None:
        found = yield from _read_once(retry, likely)
    if found.number > retry.number:
        raise OutdatedNumber(retry.number, found.number)
    return found


def _read_once(retry: RetryId, likely: bytes) -> Steps[StoredOutcome | None]:
    """Read the session's row and follow its pointer. Returns None if the outcome has moved meanwhile."""
    first, owner = transaction_key(retry.session), retry.owner.encode()
    named, second = first + SLASH, first + SLASH + owner
    keys = [first, named, second] if owner else [first]
    keys += nearby_outcome_keys(first, likely) if likely else ()
    rows: dict[bytes, Row | None] = yield requests.read_rows(keys)
    if not owner:
        found = StoredOutcome(retry, first, rows[first])
    elif rows[second] is None and ((name := rows[named]) is None or name.value == owner):
        naming = PutWithTtl(named, owner, _POINTER_TTL_MS, _version(name))
        found = StoredOutcome(retry, first, rows[first], (naming, CheckVersion(second, 0)))
    else:
        found = StoredOutcome(retry, second, rows[second], (CheckVersion(named, _version(rows[named])),))
    if not found.digits:
        return found
    nearby_key, mark_key = nearby_outcome_keys(found.key, found.digits)
    if rows.get(nearby_key) is None:  # only a read between two reads of the same pointer shows that it has expired
        rows = yield requests.read_rows([nearby_key, mark_key])
        if rows[nearby_key] is None and (yield requests.read_rows([found.key]))[found.key] != found.row:
            return None
    mark = rows[mark_key]
    return found._replace(nearby=rows[nearby_key], is_marked=mark is not None and mark.value == owner)


def _version(row: Row | None) -> int:
    return row.version if row is not None else 0
