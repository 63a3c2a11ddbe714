"""Commands that a client has sent, as the executor gets them."""

from collections.abc import Sequence
from typing import NamedTuple

from zkv.documents.meter import each
from zkv.errors import ZkvError
from zkv.gateway.redis.commands.registry import Command, Rights
from zkv.gateway.redis.commands.scripts.runner import Runner
from zkv.gateway.redis.model.key_entry import KeyRead
from zkv.gateway.redis.model.row_store import RowAddress, Versions
from zkv.gateway.redis.model.rows import metadata_key
from zkv.gateway.redis.protocol.replies import RedisError, Reply


class Call(NamedTuple):
    """One command with its arguments, in a database."""

    command: Command
    arguments: Sequence[bytes]
    database: int


class CommandBatch:
    """Commands of one client. `watched`: versions that metadata rows must have, or the reply is a null array.

    `rights`: what their client may do; None: everything. `is_last_attempt`: a blocking command does not wait.
    `is_transaction`: they take effect together. Otherwise they take effect in order, and usually together.
    """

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
        self.writes, self.flags, self.arguments = False, 0, 0  # of all commands together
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
        self.is_streamed = False  # one has
        self.outage: ZkvError | None = None  # the cluster did not reply
        self.memory: dict[object, object] = {}  # see Context.memory
        self.reads: dict[RowAddress, KeyRead] | None = None  # see Context.reads
        self.runners: Sequence[Runner] = ()  # of each command, if one has the flag RUNS_SCRIPT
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
        """Whether `halves` can be executed instead."""
        return len(self.calls) > 1 and not self.is_transaction

    def halves(self) -> "list[CommandBatch]":
        """Two batches with the same commands."""
        middle = len(self.calls) // 2
        parts = (slice(middle), slice(middle, None))
        halves = [CommandBatch(self.calls[part], version=self.version, rights=self.rights) for part in parts]
        for half, part in zip(halves, parts, strict=True):
            half.list_keys()
            half.runners = self.runners[part]
            half.may_stream, half.is_cluster, half.reads = self.may_stream, self.is_cluster, self.reads
        return halves

    def refuse(self, error: RedisError) -> list[Reply]:
        """Return the replies for an error of all commands."""
        self.is_refused = True
        return [error] if self.is_transaction else [error] * len(self.calls)
