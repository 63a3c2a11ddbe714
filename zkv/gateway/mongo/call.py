"""What the handler of a command gets: the command, its connection, and the state that all connections share."""

import asyncio
from collections.abc import Callable, Coroutine, Mapping, Sequence
from dataclasses import dataclass, field
from functools import partial
from math import inf
from typing import Any, Final

from bson import Int64

from zkv.client.aio import AsyncClient
from zkv.client.documents.blocking import new_store
from zkv.client.runners import start
from zkv.core.access.rules import CLUSTER, Right
from zkv.core.access.scram import ServerLogin
from zkv.core.client.seen_time import SeenTime
from zkv.core.formats import tenant_spellings, tenants
from zkv.documents.errors import Code, DocumentError
from zkv.documents.meter import tick
from zkv.documents.scalars.types import type_name
from zkv.documents.spilling.temporary_files import File
from zkv.documents.store.catalogue.access_rights import ALL_RIGHTS, NO_RIGHTS, Authority
from zkv.documents.store.catalogue.index_usage import IndexUses, Reads
from zkv.documents.store.catalogue.name_rules import check_name
from zkv.documents.store.copies.pool import Pool
from zkv.documents.store.document_store import DocumentStore
from zkv.documents.store.layout import limits as store_limits
from zkv.documents.store.layout.bson_codec import Document, decode
from zkv.documents.store.layout.collection import Namespace
from zkv.documents.store.layout.exact_bson import with_bytes
from zkv.documents.store.layout.parallel import at_once
from zkv.documents.store.layout.requests import Steps
from zkv.documents.store.layout.retryable_writes import RetryId
from zkv.documents.store.queries.cursors import Cursor
from zkv.documents.store.transactions.transaction import DocumentTransaction
from zkv.errors import AccessDeniedError
from zkv.gateway.access.access import Access
from zkv.gateway.access.caller import Caller
from zkv.gateway.access.logins import Login
from zkv.gateway.mongo import limits
from zkv.gateway.mongo.activity import Activity
from zkv.gateway.mongo.command_fields import GENERIC_FIELDS, INTEGER, check_value
from zkv.gateway.mongo.command_table import Command, Needs, check_request, find_command
from zkv.gateway.mongo.copies import store_with
from zkv.gateway.mongo.cursors import Cursors
from zkv.gateway.mongo.fail_points import FailPoints
from zkv.gateway.mongo.frames import Request
from zkv.gateway.mongo.operation_time import ReplyTimes
from zkv.gateway.mongo.owners_and_user_shares import Killed, Owner, Selection, memory_shares, owner_of
from zkv.gateway.mongo.read_concern import no_snapshot, wants_snapshot
from zkv.gateway.mongo.replica_set import ReplicaSet
from zkv.gateway.mongo.rights import GrantedTenant, Opened, Rights, tenant_for
from zkv.gateway.mongo.snapshots import KeptSnapshot, Snapshots
from zkv.gateway.mongo.suspended_process import Stalls
from zkv.gateway.mongo.temporary_files import TemporaryFiles
from zkv.gateway.mongo.time_limits import Allowance, run_steps
from zkv.gateway.mongo.transactions import Transactions
from zkv.net import machine

Reply = dict[str, Any]
_NO_FIELDS: Final[Mapping[str, Any]] = {}
_SESSION_BYTES: Final = 16
_BRIEF_BYTES: Final = 64 * 1024  # statements up to this total size are decoded without a pause


def session_bytes(session: object) -> bytes:
    """Return the 16 bytes of a session id, which commands give as `{id: UUID}`. Raises DocumentError."""
    identity = session.get("id") if isinstance(session, dict) and len(session) == 1 else None
    if not isinstance(identity, bytes) or len(identity) != _SESSION_BYTES:
        raise DocumentError("a session is given as {id: UUID}", Code.InvalidOptions)
    return bytes(identity)


def _decoded_with_ticks(statements: Sequence[bytes]) -> list[Document]:
    found = []
    for content in statements:
        tick()
        found.append(with_bytes(decode(content), content))
    return found


@dataclass(slots=True)
class Counters:
    """The counts of connections and commands since the gateway started, which `serverStatus` reports."""

    started: float = field(default_factory=lambda: machine.wall_s())
    connections: int = 0
    connections_created: int = 0
    commands: dict[str, int] = field(default_factory=dict)


@dataclass(slots=True)
class Gateway:
    """The state that all MongoDB connections of one gateway share.

    Invariants:

    - `store` has no rights, so code that forgets to use `Call.store` is refused.
    - Cursors and transactions share one limit of memory.
    - The cursors and transactions of a user end when its login is no longer valid.

    Fields:

    - `copies`: if it is given, a store with copies of collections in this pool replaces `store`.
    - `store_without_users`: the store with all rights, for a cluster that has no users.
    - `is_stopping`: new commands are refused. `is_stopped`: running commands are interrupted, too.
    - `running`: the commands in progress, as an ordered set. `peers`: the open connections by id.
    - `times` computes the `operationTime` of replies. `activity` records finished commands.
    - `stalls` counts how often the process was suspended for minutes.
    - `parsing`: a lock that lets only one connection at a time parse a large command.
    """

    client: AsyncClient
    replica_set: ReplicaSet
    store: DocumentStore = field(default_factory=new_store)
    counters: Counters = field(default_factory=Counters)
    fail_points: FailPoints | None = None  # None: without --test-commands
    access: Access = field(default_factory=Access)
    temporary_files: TemporaryFiles = field(default_factory=TemporaryFiles)
    is_stopping: bool = False
    is_stopped: bool = False
    seen: SeenTime = field(default_factory=SeenTime)  # that of `client`; otherwise no stream begins at a reply's time
    copies: Pool | None = None
    store_without_users: DocumentStore = field(init=False)
    times: ReplyTimes = field(init=False)
    transactions: Transactions = field(init=False)
    cursors: Cursors[Cursor] = field(init=False)
    snapshots: Snapshots = field(init=False)
    running: dict["Call", None] = field(init=False, default_factory=dict)
    peers: dict[int, "Peer"] = field(init=False, default_factory=dict)
    activity: Activity = field(init=False, default_factory=Activity)
    stalls: Stalls = field(init=False, default_factory=Stalls)
    parsing: asyncio.Lock = field(init=False, default_factory=asyncio.Lock)

    def __post_init__(self) -> None:
        store = self.store if self.copies is None else store_with(self.copies, self.seen)
        self.store, self.store_without_users = store.acting_for(NO_RIGHTS), store.acting_for(ALL_RIGHTS)
        self.times = ReplyTimes(self.seen, self.replica_set.number, self.store.clock)
        self.replica_set.on_join = self.times.avoid_gateways
        self.store.sessions.on_repetition = self._note_repetition
        memory = memory_shares()
        self.cursors = Cursors(memory, workers=self.access.workers)
        self.transactions = Transactions(memory, self.cursors.delete, start=self._start)
        self.snapshots = Snapshots(self.cursors)
        slots = [self.cursors.slots, self.transactions.slots, self.snapshots.slots]
        self.access.connections.shares += [memory, self.temporary_files.shares, *slots]
        self.access.on_change.append(self._forget_removed_users)

    def end_sessions(self, is_chosen: Selection) -> None:
        """Close the cursors and abort the transactions whose owner and session `is_chosen` selects."""
        self.cursors.delete_of(is_chosen)
        self.transactions.abort_of(is_chosen)

    def new_file(self, peer: "Peer", login: Login | None, authority: Authority) -> File:
        """Create a temporary file for a command, charged to the `login` that the command began with."""
        account = owner_of(login, peer.host).account
        return self.temporary_files.new_file(account, has_rights=authority.may_some(Right.READ))

    def _note_repetition(self, retry: RetryId) -> None:
        for call in self.running:
            if call.session == retry.session:
                call.is_repetition = True

    def _start(self, steps: Steps[None]) -> None:
        start(run_steps(self.client, steps, Allowance()))

    def _forget_removed_users(self) -> None:
        rules = self.access.rules
        if rules.has_users:
            self.end_sessions(lambda owner, _: owner.login is not None and not owner.login.is_valid(rules))


@dataclass(slots=True)
class Peer:
    """What commands know about their connection and its client.

    Fields:

    - `address`: the gateway's own address, as drivers know it. `remote`: the address of the client.
    - `application`: the name that the client has sent with `hello`.
    - `login`: the authenticated user. `conversation`: a SCRAM exchange that is in progress.
    - `has_last_message`: the driver will end that exchange with one more, empty message.
    - `closed_s`: the monotonic time at which the connection closed, or None while it is open.
    - `is_mongos`: the client has connected to an address of `--mongos`.
    """

    id: int
    address: str
    remote: str
    application: str = ""
    login: Login | None = None
    conversation: ServerLogin | None = None
    has_last_message: bool = False
    closed_s: float | None = None
    is_mongos: bool = False
    is_of_other_worker: bool = False
    awaits_data: bool = False  # the present command waits for new documents, so it is not slow
    stalls: int = 0  # the gateway's count of stalls when the connection was made

    @property
    def host(self) -> str:
        """The address of the driver without its port."""
        return self.remote.rpartition(":")[0]


class Call:
    """One running command. It gives the handler its checked fields, and the store with the client's rights.

    A Call exists only for an admitted command: the constructor checks the login, the right on the cluster and the types
    of the fields, and raises ZkvError. The methods that read a field raise it, too. Rights can be revoked while a
    command waits, so `confirm` checks them again before each request to the cluster.

    Fields:

    - `command`: the body of the request. `declared`: its entry in the table of commands.
    - `session`: the id of its session, or empty.
    - `transaction`, `snapshot`: the transaction that it is part of, or the snapshot that it reads.
    - `deadline`: the end of `maxTimeMS` on the event loop's clock.
    - `rights`: the user's rights on collections, or None if the cluster has no users.
    - `cursor_id`: the cursor that it opens or continues, or 0.
    - `operation_id`: its id for `killOp`, or 0 until `currentOp` has shown it.
    - `reads`, `written`: its plan and counts, and the statements of an `update` or `delete`, for the profiler.
    """

    __slots__ = (
        *("command", "cursor_id", "deadline", "declared", "gateway", "is_killed", "name", "peer", "request"),
        *("began_s", "operation_id", "reads", "rights", "session", "snapshot", "transaction", "written"),
        *("_tenant", "_transaction_store", "before_request", "is_repetition"),
    )

    def __init__(self, gateway: Gateway, peer: Peer, request: Request, declared: Command) -> None:
        self.declared = declared
        self.gateway = gateway
        self.peer = peer
        self.request = request
        self.name = request.name
        self.command: Mapping[str, Any] = request.body
        self.transaction: DocumentTransaction | None = None
        self._transaction_store: DocumentStore | None = None  # the last one that the handler has got
        self.snapshot: KeptSnapshot | None = None
        self.deadline = inf
        self.cursor_id = 0
        self.operation_id = 0
        self.began_s = machine.monotonic_s()
        self.reads = Reads(gateway.activity.index_uses, peer.address)
        self.is_killed = False
        self.before_request: Callable[[Any], None] | None = None  # see `CommandTime`
        self.is_repetition = False  # whether its reply has an outcome of an earlier attempt
        self.written: Sequence[Mapping[str, Any]] = ()
        if type(database := request.body.get("$db")) is str and "~" in database:
            request.body["$db"] = tenant_spellings.stored_database(database)
        self._tenant = None  # a command and its cursor stay with one id
        if type(database) is str and tenants.SEPARATOR in database:
            self._tenant = tenant_for(self.caller, request.body["$db"])
        self.rights = self._admit() if gateway.access.has_users else None
        check_request(declared, request)
        given = self.command.get("lsid")
        self.session = b"" if given is None else session_bytes(given)
        # For getMore, the field is the time to wait for events.
        if "maxTimeMS" in self.command and self.name != "getMore" and (limit_ms := self.number("maxTimeMS", 0)):
            self.deadline = asyncio.get_running_loop().time() + limit_ms / 1_000

    def _admit(self) -> Rights:
        """Check the login and the right on the cluster, and return the client's rights on collections.

        Raises ZkvError if a check fails. The store checks the returned rights when it opens a collection.
        """
        caller, declared = self.caller, self.declared
        if declared.right is not Needs.NOTHING and not caller.is_admitted:
            caller.access.require_rules()
            raise DocumentError(f"Command {self.name} requires authentication", Code.Unauthorized)
        if declared.on_cluster is not None:
            caller.require(declared.on_cluster, CLUSTER)
        return Rights(caller, declared.on_data, tenant=self._tenant)

    def share_rights(self, opened: Opened) -> None:
        """Make the command require all rights in `opened`, which earlier commands of its transaction have used.

        The rights that this command uses are added to `opened`. Raises AccessDeniedError.
        """
        if self.rights is not None:
            self.rights = Rights(self.caller, self.declared.on_data, opened, self._tenant)
        self.confirm()

    def pass_validators(self) -> None:
        """Make the command's writes require the right to change or bypass a validator."""
        if self.rights is not None:
            self.rights.passes_validators = True

    def require_cluster(self) -> None:
        """Raise ZkvError unless the client may read the cluster. The command's cursor needs that right, too."""
        (self.rights or Rights(self.caller, Right.READ)).require_cluster()

    def confirm(self) -> None:
        """Raise ZkvError if the command was killed, or the client has lost a right or now needs a login.

        Call this after each wait.
        """
        if self.rights is not None:
            self.rights.confirm()
        elif self.gateway.access.has_users and not self.caller.is_admitted:  # the first user was created meanwhile
            raise AccessDeniedError(f"Command {self.name} requires authentication")
        if self.is_killed:
            raise Killed("the command was interrupted: it, its session or its cursor was killed")

    @property
    def allowance(self) -> Allowance:
        """The Allowance for this command's operations: its `maxTimeMS` deadline, and its check for interruptions."""
        return Allowance(self.deadline, self._interruption)

    def _interruption(self) -> str:
        """Return the reason why the command must end now, or an empty string. Raise like `confirm`.

        A command ends when the gateway has stopped, and a retryable write or a commit after ATTEMPT_S_MAX. A read also
        ends as soon as its connection closes. A write then goes on for a limited time, so that it is not left half
        done.
        """
        self.confirm()
        if self.gateway.is_stopped:
            return "the gateway is shutting down"
        if self._is_attempt and machine.monotonic_s() >= self.began_s + limits.ATTEMPT_S_MAX:
            return f"one attempt of a retryable write or a commit has {limits.ATTEMPT_S_MAX:g} s"
        closed_s = self.peer.closed_s
        if closed_s is None or (not self.is_read and machine.monotonic_s() < closed_s + limits.ORPHANED_WRITE_S):
            return ""
        return "its connection has closed"

    @property
    def _is_attempt(self) -> bool:
        """Whether the command is a retryable write or a commit, whose outcome is stored for a retry."""
        return "txnNumber" in self.command and self.transaction is None

    @property
    def is_read(self) -> bool:
        """Whether the command needs only the right READ on collections, and does not end with `$out` or `$merge`.

        Commands such as `ping`, which need no right on collections, give False.
        """
        if self.declared.right is not Needs.READ:
            return False
        stages = self.command.get("pipeline")
        last = stages[-1] if isinstance(stages, list) and stages else None
        return not (isinstance(last, Mapping) and ("$out" in last or "$merge" in last))

    @property
    def caller(self) -> Caller:
        """A Caller that checks the rights of this connection's login, with this command's name for the audit log."""
        return Caller(self.gateway.access, self.peer.login, host=self.peer.host, command=self.name)

    @property
    def owner(self) -> Owner:
        """The owner of the cursors, transactions and sessions that the command uses."""
        return owner_of(self.peer.login, self.peer.host)

    @property
    def retry_id(self) -> RetryId:
        """The session, `txnNumber` and user that identify a retryable write or a transaction.

        Raises DocumentError if the command lacks `lsid` or `txnNumber`.
        """
        if not self.session or self.command.get("txnNumber") is None:
            raise DocumentError("a retryable write or a transaction needs lsid and txnNumber", Code.InvalidOptions)
        return RetryId(self.session, self.number("txnNumber", 0), "" if self.peer.login is None else self.owner.id)

    @property
    def authority(self) -> Authority:
        """The rights that the store checks for this command. In a cluster without users, it has all."""
        return ALL_RIGHTS if self.rights is None else self.rights

    @property
    def store(self) -> DocumentStore:
        """The document store with the client's rights and the command's options. Pass its operations to `run`."""
        if self.transaction is not None:
            store = self._transaction_store = self.transaction.store.acting_for(self.authority)
        elif self.snapshot is not None:
            store = self.snapshot.documents.store.acting_for(self.authority)
        elif self.rights is not None:
            store = self.gateway.store.acting_for(self.rights)
        else:
            store = self.gateway.store_without_users
        store = store.for_command(
            self.reads, partial(self.gateway.new_file, self.peer, self.peer.login, self.authority)
        )
        if self._tenant is not None:
            store = store.in_tenant(self._tenant)
        if self.command.get("bypassDocumentValidation"):
            self.pass_validators()
            store = store.without_validation()
        if (allows_disk := self.command.get("allowDiskUse")) is not None and not allows_disk:
            store = store.without_disk()
        if self.command.get("bypassEmptyTsReplacement"):
            store = store.keeping_timestamps()
        return store.with_collation(self.document("collation")) if self.command.get("collation") else store

    def store_for(self, database: str) -> DocumentStore:
        """Return `store` for reads of any database, where a right on one tenant counts too."""
        tenant = tenant_for(self.caller, database)
        if self.rights is None or not isinstance(tenant, GrantedTenant) or database == self.database:
            return self.store
        return self.store.acting_for(Rights(self.caller, Right.READ, self.rights.opened, tenant)).in_tenant(tenant)

    @property
    def database(self) -> str:
        """The name of the database that the command is for."""
        return str(self.command["$db"])

    @property
    def namespace(self) -> Namespace:
        """The database, with the collection that the command's first field names. Raises DocumentError."""
        name = self.command[self.name]
        if type(name) is not str:  # JavaScript is a subclass
            raise DocumentError(f"collection name has invalid type {type_name(name)}", Code.InvalidNamespace)
        if len(name) > store_limits.NAMESPACE_BYTES_MAX:  # before a cursor or a cache keeps it
            check_name(Namespace(self.database, name))
        return Namespace(self.database, name)

    @property
    def options(self) -> Mapping[str, Any]:
        """The command's own options: all fields except its name and the generic fields such as `lsid`."""
        return {name: value for name, value in self.command.items() if name not in {self.name, *GENERIC_FIELDS}}

    def number(self, name: str, default: int, *, least: int = 0) -> int:
        """Return an integer field, or `default` if it is missing. A value below `least` is refused."""
        value = self.command.get(name)
        if value is None:
            return default
        if type(value) is not int and type(value) is not Int64:
            check_value(f"{self.name}.{name}", value, INTEGER)
        if value < least:
            raise DocumentError(f"the field '{self.name}.{name}' must be at least {least}", Code.BadValue)
        return int(value)

    def text(self, name: str) -> str:
        """Return the command's field `name`. Raises DocumentError if it is missing or no string."""
        return self._typed(name, str, "a string", None)

    def array(self, name: str) -> list[Any]:
        """Return the command's field `name`. Raises DocumentError if it is missing or no array."""
        return self._typed(name, list, "an array", None)

    def document(self, name: str) -> Mapping[str, Any]:
        """Return a field that must be a document, or an empty document if the field is missing."""
        value = self.command.get(name)
        return _NO_FIELDS if value is None else self._typed(name, dict, "a document", None)

    def _typed[T](self, name: str, kind: type[T], what: str, default: T | None) -> T:
        value = self.command.get(name)
        value = default if value is None else value
        if not isinstance(value, kind):
            raise DocumentError(f"the field '{self.name}.{name}' must be {what}", Code.TypeMismatch)
        return value

    async def statements(self, name: str) -> Sequence[Mapping[str, Any]]:
        """Return the statements of a write, which a driver sends as an array or as a document sequence."""
        beside = self.request.sequences.get(name)
        if beside is None:
            return self.array(name)
        if sum(map(len, beside)) <= _BRIEF_BYTES:
            found = [with_bytes(decode(content), content) for content in beside]
        else:
            found = await run_steps(self.gateway.client, at_once(partial(_decoded_with_ticks, beside)), self.allowance)
        check_value(f"{self.name}.{name}", found, self.declared.fields[name])
        return found

    def refuse(self, *names: str) -> None:
        """Raise DocumentError if one of these unsupported fields is set, since ignoring it would change the result.

        A false or empty value passes, and so does the collation `{locale: "simple"}`.
        """
        for name in names:
            value = self.command.get(name)
            if value and value != {"locale": "simple"}:
                raise DocumentError(f"{name} is not supported by the command {self.name}", Code.NotImplemented)

    def inner(self, command: Mapping[str, Any]) -> "Call":
        """Check and return the Call for a command that is nested in this one, as in `explain`.

        Both then have the earlier of their deadlines, and this Call takes over the rights of the inner one.
        """
        name = next(iter(command), "")
        declared = find_command(name)
        if tenant_spellings.stored_database(str(command.get("$db", self.database))) != self.database:
            raise DocumentError(f"the inner command of {self.name} is for another database", Code.InvalidNamespace)
        request = self.request._replace(name=name, body={**command, "$db": self.database})
        inner = Call(self.gateway, self.peer, request, declared)
        if wants_snapshot(command):
            raise no_snapshot(self.name)
        inner.deadline = self.deadline = min(self.deadline, inner.deadline)
        inner.reads = Reads(IndexUses(machine.wall_s))  # an explained query does not count as a use of its index
        self.rights = inner.rights
        return inner

    def run[T](self, steps: Steps[T]) -> Coroutine[Any, Any, T]:
        """Run an operation of the store, within the command's transaction or snapshot if it has one.

        Raises ZkvError.
        """
        if self.transaction is not None:
            steps = self.transaction.within(steps)
        elif self.snapshot is not None:
            steps = self.snapshot.documents.within(steps)
        return run_steps(self.gateway.client, steps, self.allowance, self.before_request)

    async def refresh_cache(self) -> None:
        """Cache the collection that a command of a transaction has looked up.

        Later transactions then do not read its name, whose check would give their commits a second phase.
        """
        if self._transaction_store is not None:
            steps = self.gateway.store.acting_for(self.authority).refresh_cache(self._transaction_store)
            await run_steps(self.gateway.client, steps, self.allowance)
