"""What the handler of a command gets: the command, its connection, and the state that all connections share."""

import asyncio
from collections.abc import Awaitable, Callable, Coroutine, Mapping, Sequence
from dataclasses import dataclass, field
from math import inf
from typing import Any, Final, NamedTuple, TypeVar

import bson

from zkv.client.aio import AsyncClient
from zkv.client.documents import new_store
from zkv.core.access.scram import ServerLogin
from zkv.documents.errors import Code, DocumentError
from zkv.documents.store.collection import Namespace
from zkv.documents.store.document_store import DocumentStore
from zkv.documents.store.reading.cursors import Cursor
from zkv.documents.store.requests import Steps
from zkv.documents.store.transactions.transaction import DocumentTransaction
from zkv.gateway.access.access import Access
from zkv.gateway.access.caller import Caller
from zkv.gateway.access.logins import Login
from zkv.gateway.mongo import limits
from zkv.gateway.mongo.cursors import Cursors
from zkv.gateway.mongo.fail_points import FailPoints
from zkv.gateway.mongo.frames import OPTIONS, Request
from zkv.gateway.mongo.replica_set import ReplicaSet
from zkv.gateway.mongo.steps import Allowance, run_steps
from zkv.gateway.mongo.transactions import Transactions
from zkv.net import machine

T = TypeVar("T")
_NO_FIELDS: Final[Mapping[str, Any]] = {}
Reply = dict[str, Any]
_SESSION_BYTES: Final = 16
_READS: Final = frozenset({"find", "getMore", "count", "distinct", "aggregate", "explain"})
# Fields that each command has. They advise, or zkv meets them in any case: reads are linearizable.
GENERIC_FIELDS: Final = frozenset(
    {"$db", "lsid", "txnNumber", "$clusterTime", "$readPreference", "readConcern", "writeConcern", "maxTimeMS"}
    | {"comment", "apiVersion", "apiStrict", "apiDeprecationErrors", "autocommit", "startTransaction", "stmtId"}
    | {"stmtIds", "allowDiskUse", "maxTimeMSOpOnly", "bypassEmptyTsReplacement", "rawData"}
)


def session_bytes(session: object) -> bytes:
    """The id of a session as it is in commands: {id: UUID}. Raises DocumentError."""
    identity = session.get("id") if isinstance(session, Mapping) else None
    if not isinstance(identity, bytes) or len(identity) != _SESSION_BYTES:
        raise DocumentError("a session is given as {id: UUID}", Code.InvalidOptions)
    return bytes(identity)


@dataclass(slots=True)
class Counters:
    """What `serverStatus` reports."""

    started: float = field(default_factory=lambda: machine.wall_s())
    connections: int = 0
    connections_created: int = 0
    commands: dict[str, int] = field(default_factory=dict)


@dataclass(slots=True)
class Gateway:
    """The state that all connections share. `is_stopping`: no command begins. `is_stopped`: none goes on."""

    client: AsyncClient
    replica_set: ReplicaSet
    store: DocumentStore = field(default_factory=new_store)
    transactions: Transactions = field(default_factory=Transactions)
    cursors: Cursors[Cursor] = field(default_factory=Cursors)
    counters: Counters = field(default_factory=Counters)
    fail_points: FailPoints | None = None  # None: without --test-commands
    access: Access = field(default_factory=Access)
    is_stopping: bool = False
    is_stopped: bool = False


@dataclass(slots=True)
class Peer:
    """A connection. `address` is the gateway's own, as drivers know it; `remote` that of the driver.

    `conversation`: a login in progress. `has_last_message`: the driver ends it with one more message.
    `closed_s`: the monotonic time at which the connection has closed.
    """

    id: int
    address: str
    remote: str
    application: str = ""
    login: Login | None = None
    conversation: ServerLogin | None = None
    has_last_message: bool = False
    closed_s: float | None = None

    @property
    def host(self) -> str:
        """The address of the driver without its port."""
        return self.remote.rpartition(":")[0]


class Call:
    """One command. Methods that read a field raise DocumentError.

    `transaction`: the one that the command is part of. `deadline`: the end of `maxTimeMS` on the event loop's clock.
    """

    __slots__ = ("command", "deadline", "gateway", "name", "peer", "request", "transaction")

    def __init__(self, gateway: Gateway, peer: Peer, request: Request) -> None:
        self.gateway = gateway
        self.peer = peer
        self.request = request
        self.name = request.name
        self.command: Mapping[str, Any] = request.body
        self.transaction: DocumentTransaction | None = None
        self.deadline = inf
        # For getMore, the field is the time to wait for events.
        if "maxTimeMS" in self.command and self.name != "getMore" and (limit_ms := self.number("maxTimeMS", 0)):
            self.deadline = asyncio.get_running_loop().time() + limit_ms / 1_000

    @property
    def allowance(self) -> Allowance:
        """How long the command may go on."""
        return Allowance(self.deadline, self._interruption)

    def _interruption(self) -> str:
        """Why the command must end. Without its client a read is of no use, but a write should be whole."""
        if self.gateway.is_stopped:
            return "the gateway is shutting down"
        closed_s = self.peer.closed_s
        if closed_s is None or (not self._is_read and machine.monotonic_s() < closed_s + limits.ORPHANED_WRITE_S):
            return ""
        return "its connection has closed"

    @property
    def _is_read(self) -> bool:
        stages = self.command.get("pipeline")
        last = stages[-1] if isinstance(stages, list) and stages else None
        return self.name in _READS and not (isinstance(last, Mapping) and ("$out" in last or "$merge" in last))

    @property
    def caller(self) -> Caller:
        """The client, and what it may do."""
        return Caller(self.gateway.access, self.peer.login, host=self.peer.host, command=self.name)

    @property
    def store(self) -> DocumentStore:
        """The operations on documents; `run` runs them."""
        store = self.gateway.store if self.transaction is None else self.transaction.store
        if self.command.get("bypassDocumentValidation"):
            store = store.without_validation()
        return store.with_collation(self.document("collation")) if self.command.get("collation") else store

    @property
    def database(self) -> str:
        """The name of the database that the command is for."""
        return str(self.command["$db"])

    @property
    def namespace(self) -> Namespace:
        """The collection that the command is for."""
        name = self.command[self.name]
        if not isinstance(name, str):
            raise DocumentError(f"collection name has invalid type {type(name).__name__}", Code.InvalidNamespace)
        return Namespace(self.database, name)

    @property
    def session(self) -> bytes:
        """The id of the session; empty if there is none."""
        given = self.command.get("lsid")
        return b"" if given is None else session_bytes(given)

    @property
    def options(self) -> Mapping[str, Any]:
        """The fields that only this command has."""
        return {name: value for name, value in self.command.items() if name not in {self.name, *GENERIC_FIELDS}}

    def number(self, name: str, default: int, *, least: int = 0) -> int:
        """An integer field."""
        value = self.command.get(name)
        if value is None:
            return default
        if isinstance(value, bool) or not isinstance(value, int | float) or value != int(value):
            raise DocumentError(f"the field '{self.name}.{name}' must be an integer", Code.TypeMismatch)
        if value < least:
            raise DocumentError(f"the field '{self.name}.{name}' must be at least {least}", Code.BadValue)
        return int(value)

    def text(self, name: str) -> str:
        """A field that must be a string."""
        return self._typed(name, str, "a string", None)

    def array(self, name: str) -> list[Any]:
        """A field that must be an array."""
        return self._typed(name, list, "an array", None)

    def document(self, name: str) -> Mapping[str, Any]:
        """A field that is a document; without it, an empty one."""
        value = self.command.get(name)
        return _NO_FIELDS if value is None else self._typed(name, dict, "a document", None)

    def _typed(self, name: str, kind: type[T], what: str, default: T | None) -> T:
        value = self.command.get(name)
        value = default if value is None else value
        if not isinstance(value, kind):
            raise DocumentError(f"the field '{self.name}.{name}' must be {what}", Code.TypeMismatch)
        return value

    def statements(self, name: str) -> Sequence[Mapping[str, Any]]:
        """Documents that were sent in the body or beside it."""
        beside = self.request.sequences.get(name)
        return self.array(name) if beside is None else [bson.decode(document, OPTIONS) for document in beside]

    def refuse(self, *names: str) -> None:
        """Refuse fields that would change the result and are not supported."""
        for name in names:
            value = self.command.get(name)
            if value and value != {"locale": "simple"}:
                raise DocumentError(f"{name} is not supported by the command {self.name}", Code.NotImplemented)

    def inner(self, command: Mapping[str, Any]) -> "Call":
        """A command that is a field of this one."""
        body = {**command, "$db": self.database}
        inner = Call(self.gateway, self.peer, self.request._replace(name=next(iter(body)), body=body))
        inner.deadline = self.deadline = min(self.deadline, inner.deadline)
        return inner

    def run(self, steps: Steps[T]) -> Coroutine[Any, Any, T]:
        """Run an operation on documents. Raises ZkvError."""
        if self.transaction is not None:
            steps = self.transaction.within(steps)
        return run_steps(self.gateway.client, steps, self.allowance)


class Command(NamedTuple):
    """A command: its handler and the fields that it knows. `is_for_admin`: only the database `admin` has it."""

    run: Callable[[Call], Awaitable[Reply]]
    fields: frozenset[str] | None = None  # None: ignores what it does not know
    is_for_admin: bool = False
