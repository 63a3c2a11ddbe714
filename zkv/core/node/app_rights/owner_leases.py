"""What one node has lately learned about the databases of collections, and what it must ask next."""

from typing import Final

from zkv.core.protocol.owners import OWNER_LEASE_MS, OwnerAnswer, OwnerQuestion, OwnersAndMoves
from zkv.ids import TableId

_RENEWAL_MS: Final = 750  # the rest of a lease outlasts the election of a new leader
_REPEAT_MS: Final = 100
_IDLE_MS: Final = 60_000  # a lease is renewed for this long after its last use
_LEASES_MAX: Final = 50_000
_QUESTION_IDS: Final = 250


class _Lease:
    """The `owners` of one id, by a question of `asked_ms`. Only the answer to a later question replaces them."""

    def __init__(self, now_ms: int) -> None:
        self.owners: tuple[str, ...] | None = None
        self.moved_at: int | None = None
        self.asked_ms = now_ms
        self.used_ms = now_ms
        self.occasions: set[tuple[str, bool]] = set()


class OwnerLeases:
    """The owners of the ids in one table. Invariant: no answer counts OWNER_LEASE_MS after its question.

    The node calls `questions` at `due_ms`, while there are `leases`.
    """

    def __init__(self, table: TableId) -> None:
        self.table = table
        self.due_ms = 0
        self.leases: dict[bytes, _Lease] = {}
        self._wanted: dict[bytes, int] = {}  # with the time of the next question
        self._renewal_ms = 0

    def owners(self, collection: bytes, now_ms: int) -> tuple[str, ...]:
        """Return the databases that are known to list the id."""
        lease = self.leases.get(collection)
        if lease is None or not lease.owners or now_ms >= lease.asked_ms + OWNER_LEASE_MS:
            return ()
        lease.used_ms = now_ms
        return lease.owners

    def moved_at(self, collection: bytes) -> int | None:
        """For an id with `owners`: the time up to which its changes can be of another database, or None if unknown."""
        return self.leases[collection].moved_at

    def is_unlisted(self, collection: bytes, user: str, now_ms: int, *, has_rows: bool) -> bool:
        """For an id without known `owners`: whether the catalogue has confirmed that. If not, the node will ask.

        The collection can be created at any time. So each further user, and its first rows, need a new question.
        """
        lease = self.leases.get(collection)
        if lease is None:
            if len(self.leases) >= _LEASES_MAX:
                self._forget(next(iter(self._wanted or self.leases)))
            lease = self.leases[collection] = _Lease(now_ms)
        lease.used_ms = now_ms
        if (user, has_rows) not in lease.occasions:
            lease.occasions.add((user, has_rows))
            lease.owners, lease.asked_ms = None, now_ms
            self._wanted.pop(collection, None)
        if lease.owners == () and now_ms < lease.asked_ms + OWNER_LEASE_MS:
            return True
        self.due_ms = min(self.due_ms, self._wanted.setdefault(collection, now_ms + 1))
        return False

    def questions(self, now_ms: int) -> list[OwnerQuestion]:
        """Return the questions about new ids, about those without an answer, and for the renewal of leases."""
        if now_ms >= self._renewal_ms:
            self._renewal_ms = now_ms + _RENEWAL_MS
            self._renew(now_ms)
        ids = tuple([collection for collection, at_ms in self._wanted.items() if at_ms <= now_ms])
        self._wanted.update(dict.fromkeys(ids, now_ms + _REPEAT_MS))
        self.due_ms = min([self._renewal_ms, *self._wanted.values()])
        starts = range(0, len(ids), _QUESTION_IDS)
        return [OwnerQuestion(self.table, now_ms, ids[start : start + _QUESTION_IDS]) for start in starts]

    def receive(self, answer: OwnerAnswer, now_ms: int) -> None:
        """Begin or renew the leases of an answer, unless it is outdated."""
        question = answer.question
        moves = answer.moves if isinstance(answer, OwnersAndMoves) else (None,) * len(question.ids)
        for collection, owners, moved_at in zip(question.ids, answer.owners, moves, strict=False):
            lease = self.leases.get(collection)
            if lease is not None and question.table == self.table and lease.asked_ms < question.asked_ms <= now_ms:
                lease.owners, lease.moved_at, lease.asked_ms = owners, moved_at, question.asked_ms
                self._wanted.pop(collection, None)

    def _renew(self, now_ms: int) -> None:
        for collection, lease in list(self.leases.items()):
            if now_ms >= lease.used_ms + (_IDLE_MS if lease.owners else OWNER_LEASE_MS):
                self._forget(collection)
            elif lease.owners:
                self._wanted.setdefault(collection, now_ms)

    def _forget(self, collection: bytes) -> None:
        del self.leases[collection]
        self._wanted.pop(collection, None)
