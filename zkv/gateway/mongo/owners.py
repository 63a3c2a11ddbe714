"""The owners of cursors, transactions and sessions, and the part of the gateway's limits that each may use."""

from collections.abc import Callable
from hashlib import sha256
from typing import Final, NamedTuple

from zkv.budget import Charge, no_memory
from zkv.documents.errors import Code, DocumentError
from zkv.errors import ZkvError
from zkv.gateway.access.logins import Login
from zkv.gateway.mongo import limits

USERS_DATABASE: Final = "admin"  # of all users; clients can name any
_ID_DIGITS: Final = 24


class Owner(NamedTuple):
    """A user; `login` None: all clients without a login.

    `id` is stored with the outcomes of writes. It follows only from the name, because a driver can repeat a write with
    a new password. `account` pays for memory: the user, or without one the address of the client.
    """

    id: str
    account: str
    login: Login | None = None

    @property
    def uid(self) -> bytes:
        """The digest by which MongoDB's commands name the user of a session."""
        return sha256(f"{self.login.user}@{USERS_DATABASE}".encode() if self.login is not None else b"").digest()


def owner_of(login: Login | None, host: str) -> Owner:
    """The owner of what a connection leaves."""
    if login is None:
        return Owner("", f"the client at {host}")
    return Owner(sha256(login.user.encode()).hexdigest()[:_ID_DIGITS], f"the user {login.user}", login)


Selection = Callable[[Owner, bytes], bool]  # chooses by the owner and the id of the session; b"": there is none


class Killed(ZkvError):
    """The session or the cursor of a command was killed."""

    advice = "begin it again if it is still wanted"


class Shares:
    """An amount that all accounts use together. `limit` returns the maximum; `what` names the unit.

    An account gets a part of what the others have left. So a few accounts cannot use it up.
    """

    def __init__(self, limit: Callable[[], int], what: str) -> None:
        self.total = 0
        self._limit = limit
        self._what = what
        self._used: dict[str, int] = {}

    def used(self, account: str) -> int:
        """How much the account uses."""
        return self._used.get(account, 0)

    def left(self, account: str) -> int:
        """How much more the account may use."""
        own = self._used.get(account, 0)
        return (self._limit() - self.total + own) * limits.SHARE_PERCENT_MAX // 100 - own

    def add(self, account: str, amount: int) -> None:
        """Count an amount; a negative one is given back. Raises DocumentError above the account's part."""
        own = self._used.get(account, 0)
        if amount > 0 and amount > self.left(account):
            what = f"{account} would have more than its part of the gateway's {self._limit()} {self._what}"
            raise DocumentError(f"{what}; close cursors, or end transactions", Code.ExceededMemoryLimit)
        self.total += amount
        self._used[account] = own + amount
        if not own + amount:
            del self._used[account]


def keep(charge: Charge, size: int) -> None:
    """Count the memory of a cursor or transaction for the process. Raises DocumentError."""
    if not charge.fits(size):
        raise DocumentError(f"{no_memory().what}; close cursors, or end transactions", Code.ExceededMemoryLimit)
    charge.set(size)


def memory_shares() -> Shares:
    """The memory of all cursors and transactions of a gateway."""
    return Shares(lambda: limits.OPEN_BYTES_MAX, "bytes for open cursors and transactions")
