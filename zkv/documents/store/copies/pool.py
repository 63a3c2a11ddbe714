"""Decides which collections a process copies, within one bound of memory.

A collection is loaded once its queries have cost as much as the load will. That alone could double the time of a
program that reads each collection a few times. So a load also needs more than QUERIES_MIN queries, unless the other
copies have already saved its cost. Each copy that fails or does not pay makes the next attempt wait four times as long.
"""

from collections.abc import Callable, Hashable, Sequence
from contextlib import AbstractContextManager
from typing import Any, Final, NamedTuple

from zkv.documents.store.caches.eviction import trim
from zkv.documents.store.copies import costs
from zkv.documents.store.copies.columns import Definition
from zkv.documents.store.copies.copy import KEEP_S, Copy, Refresh
from zkv.documents.store.layout import limits
from zkv.documents.store.layout.collection import Collection, Namespace

QUERIES_MIN: Final = 10
UNLIMITED: Final = 10**9  # the budget of an eager pool
SWEEP_S: Final = 15  # between two calls of `Pool.sweep`
TOO_LARGE: Final = "the collection does not fit into the memory for copies (ZKV_COPIES_MIB)"
_NO_ROOM: Final = "other collections use the memory for copies (ZKV_COPIES_MIB)"
_COSTLY: Final = "a copy costs more than it saves, as when the collection changes faster than it is read"
_MEASURED_AFTER: Final = 100_000  # of costs, so that the slow query log can soon say that a collection is too large
_PATIENCE_MAX: Final = 256
_SURPLUS_MAX: Final = 2_000_000
_FREE_WISHES: Final = 96
_BUILT_TOGETHER: Final = 6  # columns, for which each document is decoded once
_WISH_FACTOR: Final = 16  # a query that lacks a column lets the copy's other queries spend so many times its cost
_WISHES_MAX: Final = 96


class Account:
    """What one client has spent on one collection, and its `copy`, if it has one.

    - `spent`, `queries`: the cost and the number of the queries since the last copy. `since` is the turn of the first.
    - `usual`: the recent cost of a query without the copy.
    - `load_cost`, `size`: estimates of the copy, of which `size` is 0 until the collection is measured.
    - `balance`: what the copy may still cost beyond its savings.
    - `wishes`: the columns that queries have lacked, and whether each is worth building. `credit` is for these.
    - `is_funded`: the savings of other copies have paid for this one.
    - `expects_search`: the copy may still get the columns of a search in another collection with this `name`.
    - `refusal`: why the collection has no copy, if that is likely to last.
    """

    def __init__(self, owner: object, name: str) -> None:
        self.owner, self.name = owner, name
        self.copy: Copy | None = None
        self.spent = self.queries = self.since = self.used = self.size = self.balance = self.credit = 0
        self.billed_upkeep = self.billed_investment = 0
        self.usual, self.load_cost, self.patience = costs.QUERY, costs.BEGIN, 1
        self.wishes: dict[Hashable, tuple[Definition, bool]] = {}
        self.refusal = ""
        self.is_funded = self.expects_search = False
        self.wishes_seen = 0


class Pool:
    """The accounts of all clients in a process. `lock` guards them, and is never held during a request or a pause.

    `on_copy` is called for each new copy. From then on, its owner must call `sweep` until that returns False. A pool
    that `is_eager` loads and builds at once whatever a query needs, which tests use.
    """

    def __init__(
        self,
        bytes_max: int,
        lock: AbstractContextManager[Any],
        on_copy: Callable[[], object] = bool,
        *,
        is_eager: bool = False,
    ) -> None:
        self.bytes_max, self.is_eager = bytes_max, is_eager
        self.size = 0  # of all copies
        self.answered = 0  # queries, by all copies
        self._lock, self._on_copy = lock, on_copy
        self._accounts: dict[tuple[object, Namespace], Account] = {}  # the least recently used first
        self._holders: dict[Account, None] = {}  # those with a copy, in the same order
        self._searched: dict[str, Sequence[Definition]] = {}  # the last search's columns, by `Account.name`
        self._surplus = 0  # what the copies have saved, less what they have funded
        self._turn = 0  # counts the queries

    def account(self, owner: object, namespace: Namespace) -> Account:
        """Return the account for a query that begins now."""
        with self._lock:
            self._turn += 1
            account = self._accounts.pop((owner, namespace), None) or Account(owner, namespace.collection)
            self._accounts[owner, namespace], account.used = account, self._turn
            if account.copy is None:
                trim(self._accounts, limits.CACHED_COLLECTIONS)
            else:
                self._holders[account] = self._holders.pop(account)
            return account

    def charge(self, account: Account, cost: int) -> None:
        """Count a query that the nodes have answered."""
        with self._lock:
            account.usual = (3 * account.usual + cost) // 4
            account.since = account.since if account.queries else self._turn
            account.spent, account.queries = account.spent + cost, account.queries + 1

    def needs_measure(self, account: Account) -> bool:
        """Whether the size of a collection without a copy should be read now, for `admit`."""
        return self._is_due(account) or (not (account.size or account.refusal) and account.spent >= _MEASURED_AFTER)

    def admit(self, account: Account, collection: Collection, size: int, load_cost: int, copies: "Copies") -> None:
        """Note the estimates for a copy, and begin one if it is due and fits."""
        with self._lock:
            if account.copy is not None:
                return
            account.size, account.load_cost = size, load_cost
            if size > self.bytes_max:
                self._end(account, TOO_LARGE)
            elif self._is_due(account) and self._make_room(account):
                account.copy, account.refusal = Copy(collection, self._lock, copies.timeout_s, copies.around), ""
                account.balance, account.billed_upkeep, account.billed_investment = load_cost, 0, 0
                account.is_funded, account.expects_search = account.queries <= QUERIES_MIN, True
                self._holders[account] = None
                self.size += size
        if account.copy is not None:
            self._on_copy()

    def wish(self, account: Account, columns: Sequence[Definition], cost: int) -> bool:
        """Note the columns that a query of this cost has lacked. Return whether they are worth building.

        The first few are. Later ones must be lacked twice, because a program can name another path in each query.
        """
        with self._lock:
            wishes = account.wishes
            for one in columns:
                account.wishes_seen += one.name not in wishes
                is_free = account.wishes_seen <= _FREE_WISHES or self.is_eager
                wishes[one.name] = one, wishes.pop(one.name, None) is not None or is_free
            are_wanted = all(wishes[one.name][1] for one in columns)
            trim(wishes, _WISHES_MAX)
            account.credit += _WISH_FACTOR * cost
            return are_wanted

    def note_search(self, account: Account, columns: Sequence[Definition]) -> None:
        """Note the columns of a search. A program that searches one tenant is likely to search the others too."""
        with self._lock:
            self._searched[account.name] = columns
            trim(self._searched, _WISHES_MAX)

    def budget(self, account: Account) -> int:
        """Return what a query of a copy may spend on columns: its usual cost, or more if copies have saved that."""
        return UNLIMITED if self.is_eager else min(max(account.usual, costs.QUERY, self._surplus), costs.STEP)

    def wished(self, account: Account, copy: Copy) -> list[Definition]:
        """Return the next columns that a query of the copy should help to build. A guess needs enough savings."""
        if account.expects_search and (columns := self._searched.get(account.name)) is not None:
            with self._lock:
                if (cost := copy.table.cost_to_build(columns)) <= self._surplus:
                    account.wishes |= {one.name: (one, True) for one in columns}
                    account.credit, account.expects_search = account.credit + _WISH_FACTOR * cost, False
        if not account.wishes:
            return []
        with self._lock:
            account.wishes = {name: one for name, one in account.wishes.items() if copy.table.column(name) is None}
            found = [one for one, is_wanted in account.wishes.values() if is_wanted]
            account.credit = account.credit if account.wishes else 0
            return found if self.is_eager else found[:_BUILT_TOGETHER] if account.credit > 0 else []

    def bill(self, account: Account, copy: Copy, saved: int) -> None:
        """Count what a call has saved by the copy, and what that has cost. End the copy if it is of no further use."""
        with self._lock:
            self.answered += saved > 0
            if account.copy is not copy:
                return
            upkeep, investment = copy.upkeep - account.billed_upkeep, copy.investment - account.billed_investment
            account.billed_upkeep, account.billed_investment = copy.upkeep, copy.investment
            account.balance = min(account.balance + saved - upkeep, 2 * (account.load_cost + costs.FAILED_REFRESH))
            account.credit = max(0, account.credit - investment)
            self._surplus = min(self._surplus + saved - upkeep - investment * account.is_funded, _SURPLUS_MAX)
            if copy.failure is not None:
                self._end(account, copy.failure)
            elif account.balance < 0 and not self.is_eager:
                self._end(account, _COSTLY)
            elif copy.is_loaded or copy.size > account.size:
                self._resize(account, copy.size)

    def end(self, account: Account, refusal: str = "") -> None:
        """Free the copy of an account, if it has one. The next one needs new queries."""
        with self._lock:
            self._end(account, refusal)

    def sweep(self) -> bool:
        """Free the copies that no refresh has reached for KEEP_S. Return whether any remain."""
        with self._lock:
            for account in list(self._holders):
                assert account.copy is not None
                account.copy.idle_rounds += 1
                if account.copy.idle_rounds * SWEEP_S >= KEEP_S:
                    self._end(account, "")
            return bool(self._holders)

    def free(self, owner: object) -> None:
        """Free all copies of a client."""
        with self._lock:
            for account in [one for one in self._holders if one.owner is owner]:
                self._end(account, "")

    def _is_due(self, account: Account) -> bool:
        if self.is_eager or account.spent < account.patience * account.load_cost:
            return self.is_eager
        is_funded = account.patience == 1 and self._surplus >= account.load_cost
        return account.queries > account.patience * QUERIES_MIN or (
            is_funded and self.size + account.size <= self.bytes_max
        )

    def _make_room(self, account: Account) -> bool:
        """Free copies for a new one, but only those that were unused while its collection has earned it."""
        lacking, idle = self.size + account.size - self.bytes_max, []
        for other in self._holders:
            if lacking <= 0 or other.used >= account.since:
                break
            lacking -= other.size
            idle.append(other)
        for one in idle if lacking <= 0 else [account]:
            self._end(one, _NO_ROOM)
        return lacking <= 0

    def _resize(self, account: Account, size: int) -> None:
        self.size, account.size = self.size + size - account.size, size
        if size > self.bytes_max:
            self._end(account, TOO_LARGE)
        while self.size > self.bytes_max:
            self._end(next(iter(self._holders)), _NO_ROOM)

    def _end(self, account: Account, refusal: str) -> None:
        has_paid = account.copy is not None and not refusal and account.balance >= 2 * account.load_cost
        if account.copy is not None:
            del self._holders[account]
            self.size -= account.size
        account.patience = 1 if has_paid else min(4 * account.patience, _PATIENCE_MAX)
        account.copy, account.refusal, account.wishes = None, refusal, {}
        account.spent = account.queries = account.credit = account.wishes_seen = 0


class Copies(NamedTuple):
    """The copies of one client. No other client uses them, since it can have other rights or another cluster.

    `timeout_s` is the longest time of a round trip for a copy. `around` wraps the steps of each refresh.
    """

    pool: Pool
    owner: object
    timeout_s: float
    around: Callable[[Refresh], Refresh] | None = None
