"""Declares the commands that use the state of a connection, in the table of all commands."""

from collections.abc import Awaitable, Callable, Sequence
from typing import TYPE_CHECKING, Final

from zkv.gateway.redis.commands.all import COMMANDS
from zkv.gateway.redis.commands.registry import Command, KeyFinder, declare, no_keys, without_session
from zkv.gateway.redis.commands.required_rights import Need
from zkv.gateway.redis.protocol.replies import Reply

if TYPE_CHECKING:
    from zkv.gateway.redis.server.sessions.session import Session

Words = Sequence[bytes]
Handler = Callable[["Session", Words], Awaitable[Reply]]


class NoReply:
    """The command has sent its replies by itself."""


NO_REPLY: Final = NoReply()


def session_command(
    name: str, arity: int, help: str, *, right: Need, flags: int = 0, keys: KeyFinder = no_keys
) -> Callable[[Handler], Handler]:
    """Declare a command whose handler gets the session.

    A script cannot call it. A transaction can contain it only if `deferred_commands` lists it.
    """

    def add(run: Handler) -> Handler:
        declare(Command(name, arity, keys, help, right, flags, without_session, run))
        return run

    return add


def outside_transactions(name: str) -> Callable[[Handler], Handler]:
    """Give a declared command a second handler, which runs outside transactions and scripts."""

    def add(run: Handler) -> Handler:
        COMMANDS[name].run_in_session = run
        return run

    return add
