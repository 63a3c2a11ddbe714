"""Decides whether the next commands of a connection take the shortcut, and starts them."""

from collections import deque
from collections.abc import Iterable
from functools import partial
from itertools import islice, takewhile

from zkv.client.aio import AsyncClient
from zkv.gateway.redis.engine.executor import Executor
from zkv.gateway.redis.engine.shortcut.caller import Caller, Done, Mode
from zkv.gateway.redis.engine.shortcut.reads import GET, Reads
from zkv.gateway.redis.engine.shortcut.writes import WRITES, Writes
from zkv.gateway.redis.protocol import limits
from zkv.gateway.redis.protocol.parser import Words
from zkv.gateway.redis.protocol.replies import RedisError


class Shortcut:
    """The shortcut of all connections of a gateway.

    It takes a single GET, a single write of one short string, or the GETs or the SETs at the front of a pipeline.

    Invariants:
    - a client gets the replies that an execution would give
    - the commands of one call take effect at one moment, so other clients see them in order; in a mode that writes by
      shard, this holds for those of each hash slot
    - a call ends after all of its requests, so later commands see its writes
    - commands are left to an execution only if they have had no effect (rule 40)
    """

    def __init__(self, client: AsyncClient, executor: Executor) -> None:
        self._reads = Reads(client, executor)
        self._writes = Writes(client, executor)

    def start(self, session: Caller, pending: deque[Words | RedisError], most: int, done: Done) -> int:
        """Start at most `most` of the first pending commands, and return their number. `done` is called later, once.

        It returns 0 if the first command needs an execution. It returns ANSWERED if the read cache had the reply, and
        `done` was called already.
        """
        words = pending[0]
        if not isinstance(words, list):
            return 0
        write = WRITES.get(words[0])
        if (write is None and words[0] not in GET) or not session.may_take_shortcut:
            return 0
        rights, mode = session.rights, session.mode
        if rights.is_limited and not (rights.may_read if write is None else rights.may_use)(session.database):
            return 0
        if len(pending) == 1 and (not mode.redirects or _is_served(mode, words)):
            if write is None:
                return self._reads.start_single(session, words, done)
            return self._writes.start_single(session, write, words, done)
        front: Iterable[Words | RedisError] = islice(pending, min(most, limits.SHORTCUT_COMMANDS_MAX))
        if mode.redirects:
            front = takewhile(partial(_is_served, mode), front)
        if write is None:
            return self._reads.start_pipeline(session, front, done)
        return self._writes.start_pipeline(session, front, done)


def _is_served(mode: Mode, words: Words | RedisError) -> bool:
    """Whether this gateway serves the command's second word as a key, without a redirection. False without one."""
    return isinstance(words, list) and len(words) > 1 and mode.serves(words[1])
