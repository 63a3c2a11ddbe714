"""Runs the commands of a transaction that use the connection or the gateway, and no key.

The commands on keys can run several times before their commit succeeds. These commands must run only once, so they are
deferred until after the commit, and then run in their order.
"""

from collections.abc import Sequence
from typing import TYPE_CHECKING, Final

from zkv.gateway.redis.commands.registry import Command
from zkv.gateway.redis.engine.command_batch import Call
from zkv.gateway.redis.protocol import limits
from zkv.gateway.redis.protocol.replies import RedisError, Reply, above_limit, reply_bytes
from zkv.gateway.redis.protocol.time_slices import in_time_slices

if TYPE_CHECKING:
    from zkv.gateway.redis.server.sessions.session import Session

_NAMES: Final = {"select", "unwatch", "info", "role", "lastsave", "readonly", "readwrite", "acl|whoami"}
_CONTAINERS: Final = {"client", "cluster", "command", "config", "module", "pubsub", "slowlog"}
# These change how later commands are treated. If deferred, they would miss the commands of the transaction.
_FOR_LATER_COMMANDS: Final = {"client|tracking", "client|caching", "client|reply"}


def is_deferred(command: Command) -> bool:
    """Whether a transaction runs the command after its commit."""
    name = command.name
    is_listed = name in _NAMES or name.partition("|")[0] in _CONTAINERS
    return command.run_in_session is not None and is_listed and name not in _FOR_LATER_COMMANDS


async def all_replies(session: "Session", calls: Sequence[Call], committed: Sequence[Reply]) -> list[Reply]:
    """Run the deferred commands among `calls`, and merge their replies with the `committed` replies of the others.

    Once the deferred replies exceed PIPELINE_REPLY_BYTES, further deferred commands except SELECT get an error.
    """
    replies: list[Reply] = []
    others, room = iter(committed), limits.PIPELINE_REPLY_BYTES
    async for call in in_time_slices(calls):
        if not is_deferred(call.command):
            replies.append(next(others))
        elif room < 0 and call.command.name != "select":  # the later commands have used its database
            what = "the command has not run: the total of the replies before it"
            replies.append(above_limit(what, limits.PIPELINE_REPLY_BYTES))
        else:
            replies.append(await _reply(session, call))
            room -= reply_bytes(replies[-1], room)
    return replies


async def _reply(session: "Session", call: Call) -> Reply:
    assert call.command.run_in_session is not None
    try:
        session.rights.require(call.command, call.database)  # the commit can have taken long
        return await call.command.run_in_session(session, call.arguments)
    except RedisError as error:
        return error.with_traceback(None)
