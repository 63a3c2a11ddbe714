"""What a load needs from its surroundings: connections to gateways, and clocks."""

from collections.abc import Mapping, Sequence
from typing import Any, Final, NamedTuple, Protocol

from zkv.client.aio import AsyncClient
from zkv.errors import Effect

Words = Sequence[str | int]
Document = dict[str, Any]
DATABASE: Final = "load"  # the database of all collections

# MongoDB's codes for a gateway or cluster that is not available, and for a transaction or `$out` that was rolled back.
_PASSING_CODES: Final = frozenset({6, 43, 89, 91, 112, 125, 189, 251, 262, 462, 10107, 11600, 11602})
_OUT_OF_DISK_SPACE: Final = 14031


class ErrorReply(NamedTuple):
    """An error reply of Redis."""

    text: str


class Unanswered(Exception):
    """A command got no reply, or one that says that a gateway or the cluster is not available."""

    def __init__(self, what: str, effect: Effect = "unknown") -> None:
        super().__init__(what)
        self.effect: Effect = effect


class Refused(Exception):
    """A MongoDB command got an error that is a definite result, such as a duplicate key."""

    def __init__(self, what: str, code: int) -> None:
        super().__init__(f"error {code}: {what}")
        self.code = code


def checked(reply: Mapping[str, Any]) -> Document:
    """Return the reply to a MongoDB command if it has no error.

    A temporary error or a lack of space raises Unanswered, and any other error raises Refused.
    """
    error = next(iter(reply.get("writeErrors", ())), reply.get("writeConcernError")) if reply["ok"] else reply
    if error is None:
        return dict(reply)
    code, what = error["code"], error["errmsg"]
    if "TransientTransactionError" in reply.get("errorLabels", ()):
        raise Unanswered(what, "none")
    if code == _OUT_OF_DISK_SPACE:
        raise Unanswered(what, "none" if "nothing was written" in what else "unknown")
    raise Unanswered(what) if code in _PASSING_CODES else Refused(what, code)


class RedisConnection(Protocol):
    """A Redis connection with RESP2. Strings in replies are text. After Unanswered, the connection is closed."""

    async def send(self, commands: Sequence[Words], timeout_s: float) -> list[Any]:
        """Send a pipeline and return its replies. Raises Unanswered."""

    async def receive(self, timeout_s: float) -> Any:
        """The next message of a subscription, or None after the timeout. Raises Unanswered."""

    async def close(self) -> None:
        """Close the connection."""


class MongoSession(Protocol):
    """A session of a driver, in `DATABASE`. Methods raise Unanswered or Refused."""

    async def command(self, command: Document) -> Document:
        """Send a command once; after `begin`, as part of the transaction."""

    async def write(self, command: Document) -> Document:
        """Send an insert, update, delete or findAndModify as a retryable write."""

    async def begin(self) -> None:
        """Begin a transaction with the next command, in place of one that has failed."""

    async def commit(self) -> None:
        """Commit the transaction, with retries."""

    async def close(self) -> None:
        """Abort an open transaction, and end the session."""


class Driver(Protocol):
    """Connects a load to the gateways of a cluster, simulated or real. The gateways are numbered from 0."""

    @property
    def gateways(self) -> int:
        """The number of gateways."""

    @property
    def client(self) -> AsyncClient:
        """A native client of the cluster."""

    def now_ns(self) -> int:
        """Return the current time on the clock that all histories use."""

    async def redis(self, gateway: int, mode: str = "") -> RedisConnection:
        """Connect to a gateway. Raises Unanswered.

        `mode` selects its address as a "cluster" node or a "sentinel", or the one that writes pipelines "by shard".
        """

    async def mongo(self, gateway: int, *, is_hasty: bool) -> MongoSession:
        """Begin a session at a gateway.

        With `is_hasty`, it soon repeats a write, often while the first attempt runs.
        """
