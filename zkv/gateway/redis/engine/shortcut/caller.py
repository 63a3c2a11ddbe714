"""What the shortcut needs from a connection, and how it reports the end of its commands."""

import asyncio
from collections.abc import Callable, Mapping, Sequence
from typing import Any, Protocol

from zkv.errors import Conflict, NoSuchTable, NotPossible, Unavailable, ZkvError
from zkv.gateway import client_log
from zkv.gateway.redis.engine.error_replies import error_reply
from zkv.gateway.redis.engine.rights import Rights
from zkv.gateway.redis.engine.statistics import Tally
from zkv.gateway.redis.protocol.replies import RedisError, encode


class Done(Protocol):
    """Reports the end of the commands that the shortcut has started."""

    def __call__(
        self, replies: list[bytes] | None, tallies: Sequence[Tally], known: Mapping[int, bytes] | None = None, /
    ) -> None:
        """Take the replies of the first commands, in order, with their tallies for the statistics.

        If there are fewer replies than commands, the connection starts the remaining commands again. `replies` None
        means that the commands have had no effect and need an execution. Commands that have a reply nevertheless are in
        `known`, by their index.
        """


class KnownReply(RedisError):
    """Replaces a pending command whose reply is known, but must wait behind a command that needs an execution.

    The queue treats it like an error of the parser, and sends `reply` when it reaches the front. `name` is that of the
    command.
    """

    def __init__(self, name: str, reply: bytes) -> None:
        super().__init__()
        self.name = name
        self.reply = reply


class Mode(Protocol):
    """The mode of a connection. It can send the client to other gateways."""

    @property
    def redirects(self) -> bool:
        """Whether the gateway can refuse a command because of its key."""

    @property
    def writes_by_shard(self) -> bool:
        """Whether the SETs of a pipeline keep their order only within each hash slot."""

    def serves(self, key: bytes) -> bool:
        """Whether the gateway answers a command on this key."""


class Caller(Protocol):
    """The session of a connection. `Session` explains the fields."""

    database: int
    version: int
    command: str
    rights: Rights
    has_uploaded: bool
    has_refused_value: bool

    @property
    def mode(self) -> Mode:
        """The mode of the connection."""

    @property
    def may_take_shortcut(self) -> bool:
        """Whether the state of the session lets commands skip an execution."""


def reply_after(error: ZkvError) -> bytes | None:
    """Return the error reply for a failed request, or None if the command should be executed instead.

    That is so after a missing table, a conflict or NotPossible, if the request has had no effect. A write that may have
    had an effect never runs again (rule 40).
    """
    if isinstance(error, NoSuchTable | Conflict | NotPossible) and error.effect == "none":
        return None
    return encode(error_reply(error), 2)


def pass_outcome(ended: Callable[[object], None], request: "asyncio.Future[Any]") -> None:
    """Call `ended` with the result of a future that is done, or with a ZkvError."""
    error = Unavailable("the gateway stops", effect="unknown") if request.cancelled() else request.exception()
    if error is None:
        ended(request.result())
    elif isinstance(error, ZkvError):
        ended(error)
    else:
        ended(client_log.UnexpectedError(client_log.unexpected("redis", error), effect="unknown"))
