"""The user of a connection, and what that user may do."""

from typing import Final

from zkv.core.access.rules import CLUSTER, Right
from zkv.core.access.scram import LoginRefused
from zkv.gateway.access.access import Access
from zkv.gateway.access.caller import Caller
from zkv.gateway.access.logins import Login, LoginPostponed
from zkv.gateway.redis.commands.registry import Command
from zkv.gateway.redis.commands.required_rights import ANY_USER, INSPECT, LISTEN, MANAGE
from zkv.gateway.redis.model.script_cache import FLUSHED, STORED
from zkv.gateway.redis.model.tables import CHANNELS_TABLE, DATABASES, SYSTEM_DATABASE, TABLES
from zkv.gateway.redis.protocol.replies import RedisError

WRONG_PASSWORD: Final = "WRONGPASS invalid username-password pair or user is disabled."


class Rights:
    """Checks what the user of one connection may do, by the present rules of the cluster.

    `login` is None until the client has logged in, and `host` is the client's address. At a Sentinel
    (`is_at_sentinel`), each user may subscribe: its channels tell nothing that the command SENTINEL does not.
    """

    def __init__(self, access: Access, host: str, *, is_at_sentinel: bool = False) -> None:
        self.access = access
        self._host = host
        self._is_at_sentinel = is_at_sentinel
        self.login: Login | None = None

    @property
    def is_limited(self) -> bool:
        """Whether there are users, so that commands must be checked."""
        return self.access.has_users

    @property
    def is_admitted(self) -> bool:
        """Whether the client has logged in, or does not need to."""
        return self.access.is_admitted(self.login)

    @property
    def user(self) -> str:
        """The name of the logged-in user, or "default" without a login, as Redis clients see it."""
        return self.login.user if self.login is not None else "default"

    @property
    def owner(self) -> str:
        """The user that owns the client's scripts and other state in the gateway; empty without a login."""
        return self.login.user if self.login is not None else ""

    async def log_in(self, user: bytes, password: bytes) -> None:
        """Log in with a password. After a failure, an earlier login stays. Raises RedisError."""
        access, name, text = self.access, user.decode(errors="replace"), password.decode(errors="surrogateescape")
        try:
            self.login = await access.logins.check(name, text, access.rules, self._host)
        except LoginPostponed as error:
            self._require_rules()
            raise RedisError(f"WRONGPASS {error}") from error
        except LoginRefused as error:
            raise RedisError(WRONG_PASSWORD) from error

    def require(self, command: Command, database: int) -> None:
        """Check that the client has the right that a command declares. Raises RedisError."""
        need = command.right
        if not self.access.has_users or not need.needs_login:
            return
        if not self.is_admitted:
            self._require_rules()
            raise RedisError("NOAUTH Authentication required.")
        if need is LISTEN and self._is_at_sentinel:
            need = ANY_USER
        self._require(need.right, (TABLES[database],) if need.tables is None else need.tables, command.name)

    def require_read(self, database: int) -> None:
        """Raise RedisError unless the client may read a database.

        Each client that has logged in may read SYSTEM_DATABASE, which holds the scripts.
        """
        if self.access.has_users and not (database == SYSTEM_DATABASE and self.is_admitted):
            self._require(Right.READ, (TABLES[database],))

    def require_write(self, database: int, key: bytes = b"") -> None:
        """Check that the client may change a database, or this key of it. Raises RedisError.

        A user that may write any database may also store and flush scripts. That cannot harm others: the name of a
        script follows from its text, and clients send the text again after NOSCRIPT.
        """
        if not self.access.has_users:
            return
        is_script = database == SYSTEM_DATABASE and (key.startswith(STORED) or key == FLUSHED)
        if not (is_script and any(map(self.may_use, range(DATABASES)))):
            self._require(Right.WRITE, (TABLES[database],))

    def require_channels(self, right: Right) -> None:
        """Check that the client may listen (READ) or publish (WRITE). Raises RedisError."""
        if right is not LISTEN.right or not self.may_listen():
            self._require(right, (CHANNELS_TABLE,))

    def require_admin(self, name: str) -> None:
        """Check that the client administers all databases, for the command `name`. Raises RedisError."""
        if self.access.has_users:
            self._require(Right.ADMIN, TABLES[:DATABASES], name)

    def caller(self, command: str) -> Caller:
        """Return this client as the audit log names it, for one command."""
        return Caller(self.access, self.login, host=self._host, command=command)

    def may_read(self, database: int) -> bool:
        """Whether the client may read a database."""
        return self.access.permits(self.login, Right.READ, TABLES[database])

    def may_use(self, database: int) -> bool:
        """Whether the client may read and write a database."""
        return self.access.permits(self.login, Right.WRITE, TABLES[database])

    def may_administer(self) -> bool:
        """Whether the client has the right admin on the tables of all 16 databases."""
        return all(self.access.permits(self.login, Right.ADMIN, table) for table in TABLES[:DATABASES])

    def may_listen(self) -> bool:
        """Whether the client may get messages of channels."""
        if self._is_at_sentinel:
            return self.is_admitted
        return self.access.permits(self.login, LISTEN.right, CHANNELS_TABLE)

    def may_monitor(self) -> bool:
        """Whether the client may see the commands of all others."""
        return self.access.permits(self.login, INSPECT.right, CLUSTER)

    def may_manage(self) -> bool:
        """Whether the client has the right admin on the whole cluster (`*`)."""
        return self.access.permits(self.login, MANAGE.right, CLUSTER)

    def _require_rules(self) -> None:
        if self.access.failure is not None:
            raise RedisError(f"ERR {self.access.logins.refusal}; {self.access.failure.advice}")

    def _require(self, right: Right, tables: tuple[str, ...], name: str = "") -> None:
        """Raise RedisError unless the user has the right on each table.

        `name` is the command that declares the right. It is empty if the check is for an access to the data.
        """
        for table in tables:
            if not self.access.decide(self.login, right, (table,), self._host, name or "open"):
                self._require_rules()
                where = f"table {table}" if table != CLUSTER else "all tables (*)"
                action = f"run the '{name}' command" if name else "access the data"
                what = f"User {self.user} has no permissions to {action}"
                raise RedisError(f"NOPERM {what}: it needs the right {right} on {where}")
