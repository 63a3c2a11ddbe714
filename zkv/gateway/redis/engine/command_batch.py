"""Commands that a client has sent, as the executor gets them."""

from collections.abc import Hashable, Sequence
from typing import TYPE_CHECKING, NamedTuple

from zkv.documents.meter import each
from zkv.errors import ZkvError
from zkv.gateway.redis.commands.registry import Command, Rights
from zkv.gateway.redis.commands.scripts.runner import Runner
from zkv.gateway.redis.model.key_entry import KeyRead
from zkv.gateway.redis.model.row_store import RowAddress, Versions
from zkv.gateway.redis.model.rows import metadata_key
from zkv.gateway.redis.protocol.replies import RedisError, Reply

if TYPE_CHECKING:
    from zkv.gateway.redis.engine.key_queues import KeyQueues


class Call(NamedTuple):
    """One command with its arguments, in a database."""

    command: Command
    arguments: Sequence[bytes]
    database: int


class CommandBatch:
    """Commands of one client that the executor gets together: one command, a part of a pipeline, or a transaction.

    The commands of a transaction (`is_transaction`) take effect together. Others take effect in order, and usually
    together too. The session fills in the request, and the executor adds what it has found out, such as `is_refused`.

    Fields:
    - `version` is that of the protocol, 2 or 3
    - `rights` says what the client may do; None means everything
    - `watched` has the versions that metadata rows must still have, or else the reply is a null array
    - `is_last_attempt`: a blocking command replies at once in place of waiting
    - `queue` is set if a task of that queue executes the batch, so that further waiters can share its commit
    """

    queue: "tuple[KeyQueues, Hashable] | None" = None

    def __init__(
        self,
        calls: Sequence[Call],
        *,
        version: int,
        rights: Rights | None = None,
        watched: Versions | None = None,
        is_transaction: bool = False,
    ) -> None:
        self.calls = calls
        self.writes = False  # one of the commands can change keys
        self.flags = 0  # the union of the flags of the commands
        self.arguments = 0  # the number of arguments of all commands
        for command, arguments, _ in calls:
            self.writes |= command.writes
            self.flags |= command.flags
            self.arguments += len(arguments)
        self.keys: dict[RowAddress, None] = {}  # see `list_keys`
        self.version = version
        self.rights = rights
        self.watched = watched or {}
        self.is_transaction = is_transaction
        self.is_last_attempt = is_transaction
        self.is_refused = False  # the only reply is that of the whole transaction: a changed key, or an error
        self.reply_bytes = 0  # about the size of the replies
        self.is_cluster = False  # the connection is in cluster mode
        self.may_stream = False  # the connection can send replies with a LargeString
        self.is_streamed = False  # a reply has a LargeString
        self.outage: ZkvError | None = None  # the cluster did not reply
        self.memory: dict[object, object] = {}  # see Context.memory
        self.reads: dict[RowAddress, KeyRead] | None = None  # see Context.reads
        self.runners: Sequence[Runner] = ()  # one for each command, if any command has the flag RUNS_SCRIPT
        self.awaited: Versions = {}  # a blocked command waits until one of these rows has another version

    def list_keys(self) -> None:
        """Set `keys` to the metadata rows of the keys that the commands name.

        Raises RedisError if a key is too long.
        """
        for command, arguments, database in self.calls:
            names = command.keys(arguments)
            for name in names if len(names) == 1 else each(names):
                self.keys[RowAddress(database, metadata_key(name))] = None

    @property
    def is_divisible(self) -> bool:
        """Whether the commands may be committed in two `halves`, because they are several and no transaction."""
        return len(self.calls) > 1 and not self.is_transaction

    def halves(self) -> "list[CommandBatch]":
        """Divide the commands into two batches, to be executed one after the other."""
        middle = len(self.calls) // 2
        parts = (slice(middle), slice(middle, None))
        halves = [CommandBatch(self.calls[part], version=self.version, rights=self.rights) for part in parts]
        for half, part in zip(halves, parts, strict=True):
            half.list_keys()
            half.runners = self.runners[part]
            half.may_stream, half.is_cluster, half.reads = self.may_stream, self.is_cluster, self.reads
        return halves

    def refuse(self, error: RedisError) -> list[Reply]:
        """Mark the batch as refused, and return its replies: the error once for a transaction, else per command."""
        self.is_refused = True
        return [error] if self.is_transaction else [error] * len(self.calls)
