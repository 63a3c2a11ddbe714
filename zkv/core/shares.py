"""Divides a limit among those who need it, so that no one of them can shut the others out.

The rule is that a holder gets at most half of what the others leave. So it never has more than half of the limit, and a
newcomer finds room even beside several large holders. `Shares` applies it to what clients keep for long. `Overflow`
lets one client fill a queue, and gives the others extra room. `zkv.limit_kinds` names these ways for the declarations.
"""

from collections.abc import Callable, Hashable, Iterable
from typing import Final

RESERVE: Final = "backups and administration"  # this account has a whole share beside the limit
_RECOUNT_MS: Final = 50


def share_left(own: int, total: int, limit: int, percent: int = 50) -> int:
    """Return how much more a holder may take. It has `own` of the `total` that all hold."""
    return ((limit - total + own) * percent + 99) // 100 - own


def overflow_left(own: int, total: int, limit: int, percent: int = 50) -> int:
    """Return how much more a holder may take of a limit that has `percent` of extra room for small holders.

    Anyone can fill the limit itself. Above it, a holder can have as much as is left of the extra room.
    """
    return max(limit - total, limit + limit * percent // 100 - total - own)


def holders_text(what: str, total: int, largest: str, held: int, advice: str) -> str:
    """Return the sentence that says who holds a limit, and what helps."""
    return f"{largest} holds {held} of the {total} {what} in use; {advice}"


class Shares:
    """Counts what each account holds of one limit. The name of an account is a phrase, such as "the user ann".

    `limit` returns the maximum, `what` names its unit, and `advice` says what helps when it is used up. `total` is the
    sum over all accounts but RESERVE.
    """

    def __init__(self, limit: Callable[[], int], what: str, advice: str, percent: int = 50) -> None:
        self.total = 0
        self._limit = limit
        self._what = what
        self._advice = advice
        self._percent = percent
        self._used: dict[str, int] = {}
        self._refused_at = 0  # the total at the last refusal, until a tenth of it is given back

    def used(self, account: str) -> int:
        """How much the account holds."""
        return self._used.get(account, 0)

    def left(self, account: str) -> int:
        """How much more the account may take."""
        own = self._used.get(account, 0)
        return share_left(own, own if account == RESERVE else self.total, self._limit(), self._percent)

    def refusal(self, account: str, amount: int = 1) -> str:
        """Return why the account may not take this amount, or "" if it may. A refusal is noted for `used_up`."""
        if amount <= 0 or amount <= self.left(account):
            return ""
        if account != RESERVE and 4 * self.total >= self._limit():  # else only this request is too large
            self._refused_at = self.total
        return f"{account} would exceed its share of the {self._limit()} {self._what}: {self._holders()}"

    def add(self, account: str, amount: int) -> None:
        """Charge an amount to the account without a check, or give back a negative one."""
        own = self._used.pop(account, 0) + amount
        assert own >= 0, "an account has given back more than it took"
        if own:
            self._used[account] = own
        if account != RESERVE:
            self.total += amount
        if 10 * self.total < 9 * self._refused_at:
            self._refused_at = 0

    def used_up(self) -> dict[str, str]:
        """Return the entry for `used_up_limits` in the status of the process, or none while the limit has room."""
        return {self._what: self._holders()} if self._refused_at else {}

    def _holders(self) -> str:
        if not self._used:
            return self._advice
        largest = max(self._used, key=self.used)
        return holders_text(self._what, sum(self._used.values()), largest, self._used[largest], self._advice)


class Overflow:
    """Decides who may use the extra room of a full queue; see `overflow_left`.

    What the others add keeps the queue above its limit, so the client that filled it waits until it holds less.
    `holdings` lists the holder and the size of each item. It is called only while the queue is full, at most every
    50 ms. So a queue with room costs nothing, and nothing needs to be given back.
    """

    def __init__(self, holdings: Callable[[], Iterable[tuple[Hashable, int]]]) -> None:
        self._holdings = holdings
        self._held: dict[Hashable, int] = {}
        self._recount_ms = 0

    def admits(self, holder: Hashable, amount: int, total: int, limit: int, now_ms: int) -> bool:
        """Whether the holder may add `amount` to a queue that has `total`."""
        if total + amount <= limit:
            return True
        if now_ms >= self._recount_ms:
            self._held, self._recount_ms = {}, now_ms + _RECOUNT_MS
            for one, size in self._holdings():
                self._held[one] = self._held.get(one, 0) + size
        own = self._held.get(holder, 0)
        if amount > overflow_left(own, total, limit):
            return False
        self._held[holder] = own + amount
        return True
