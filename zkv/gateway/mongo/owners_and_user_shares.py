"""Identifies the owner of a cursor, transaction or session, and gives each user a share of the gateway's limits."""

from collections.abc import Callable
from hashlib import sha256
from typing import Final, NamedTuple

from zkv.budget import Charge, no_memory
from zkv.core.shares import Shares
from zkv.documents.errors import Code, DocumentError
from zkv.errors import ZkvError
from zkv.gateway.access.logins import Login
from zkv.gateway.mongo import limits

USERS_DATABASE: Final = "admin"  # of all users; clients can name any
_ID_DIGITS: Final = 24


class Owner(NamedTuple):
    """The user that owns a cursor, transaction or session. All clients without a login are one owner.

    `id` is stored with the outcomes of retryable writes. It depends only on the user's name, because a driver can retry
    a write after a change of the password. `account` is charged for memory and other limits: it is the user, or without
    a login the client's host.
    """

    id: str
    account: str
    login: Login | None = None

    @property
    def uid(self) -> bytes:
        """The digest by which MongoDB's commands name the user of a session."""
        return sha256(f"{self.login.user}@{USERS_DATABASE}".encode() if self.login is not None else b"").digest()


def owner_of(login: Login | None, host: str) -> Owner:
    """Return the owner of the cursors and transactions that a connection with this login opens."""
    if login is None:
        return Owner("", f"the client at {host}")
    return Owner(sha256(login.user.encode()).hexdigest()[:_ID_DIGITS], f"the user {login.user}", login)


Selection = Callable[[Owner, bytes], bool]  # chooses by the owner and the id of the session; b"": there is none


class Killed(ZkvError):
    """Raised in a running command after it, its session or its cursor was killed."""

    advice = "begin it again if it is still wanted"


def take(shares: Shares, account: str, amount: int) -> None:
    """Charge an amount to the account. Above its share, this raises DocumentError and charges nothing."""
    if refusal := shares.refusal(account, amount):
        raise DocumentError(refusal, Code.ExceededMemoryLimit)
    shares.add(account, amount)


def keep(charge: Charge, size: int) -> None:
    """Set `charge` to `size` bytes for a cursor or transaction. Raises DocumentError if the process lacks room."""
    if not charge.fits(size):
        raise DocumentError(f"{no_memory().what}; close cursors, or end transactions", Code.ExceededMemoryLimit)
    charge.set(size)


def memory_shares() -> Shares:
    """Return the Shares that divide the memory for open cursors and transactions among users."""
    return Shares(
        lambda: limits.OPEN_BYTES_MAX,
        "bytes for open cursors and transactions",
        "close cursors, or end transactions",
        limits.SHARE_PERCENT_MAX,
    )
