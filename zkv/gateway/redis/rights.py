"""Which right each Redis command needs, on which table.

A data command needs the right to read or write the table of its database, unless the table here says otherwise. Each
command of a connection is in the table.
"""

from typing import Final, NamedTuple

from zkv.core.access.rules import CLUSTER, Right
from zkv.core.access.scram import LoginRefused
from zkv.gateway.access.access import Access
from zkv.gateway.access.logins import Login, TooManyFailures
from zkv.gateway.redis.commands.keys import DATABASES
from zkv.gateway.redis.commands.names import SYSTEM_DATABASE
from zkv.gateway.redis.peers import CHANNELS_TABLE
from zkv.gateway.redis.replies import RedisError
from zkv.gateway.redis.tables import table_name

WRONG_PASSWORD: Final = "WRONGPASS invalid username-password pair or user is disabled."


class Rule(NamedTuple):
    """`tables`: those on which the command needs the right; None: the one of the connection's database."""

    right: Right
    tables: tuple[str, ...] | None = None


_TABLES: Final = tuple(map(table_name, range(DATABASES)))
_FUNCTIONS: Final = table_name(SYSTEM_DATABASE)
BEFORE_LOGIN: Final = frozenset(("auth", "hello", "quit", "reset"))
_READ, _WRITE = Rule(Right.READ), Rule(Right.WRITE)
_LISTEN, _PUBLISH = Rule(Right.READ, (CHANNELS_TABLE,)), Rule(Right.WRITE, (CHANNELS_TABLE,))
_ALL_DATABASES: Final = Rule(Right.WRITE, _TABLES)
_CHANGE_FUNCTIONS: Final = Rule(Right.WRITE, (_FUNCTIONS,))  # they run with the rights of the users that call them
_LOOK, _MANAGE = Rule(Right.READ, (CLUSTER,)), Rule(Right.ADMIN, (CLUSTER,))
_EACH_USER: Final = Rule(Right.READ, ())

RULES: Final[dict[str, Rule]] = {
    **dict.fromkeys(BEFORE_LOGIN, _EACH_USER),
    **dict.fromkeys(("acl|whoami", "asking", "bgsave", "cluster", "echo", "lastsave", "ping", "role"), _EACH_USER),
    **dict.fromkeys(("readonly", "readwrite", "save", "select", "time", "wait", "info"), _EACH_USER),
    **dict.fromkeys(("client|getname", "client|id", "client|info", "client|no-evict", "client|no-touch"), _EACH_USER),
    **dict.fromkeys(("client|reply", "client|setinfo", "client|setname"), _EACH_USER),
    **dict.fromkeys(("command", "command|count", "command|docs", "command|getkeys", "command|info"), _EACH_USER),
    **dict.fromkeys(("config|get", "config|resetstat", "config|set", "module|list"), _EACH_USER),
    **dict.fromkeys(("multi", "exec", "discard", "unwatch"), _EACH_USER),  # each command is checked by itself
    **dict.fromkeys(("unsubscribe", "punsubscribe", "sunsubscribe"), _EACH_USER),
    **dict.fromkeys(("dbsize", "scan", "watch"), _READ),
    **dict.fromkeys(("flushdb",), _WRITE),
    **dict.fromkeys(("flushall", "swapdb"), _ALL_DATABASES),
    **dict.fromkeys(("function|delete", "function|flush", "function|load", "function|restore"), _CHANGE_FUNCTIONS),
    **dict.fromkeys(("publish", "spublish"), _PUBLISH),
    **dict.fromkeys(("subscribe", "psubscribe", "ssubscribe"), _LISTEN),
    **dict.fromkeys(("pubsub|channels", "pubsub|numpat", "pubsub|numsub"), _LISTEN),
    **dict.fromkeys(("pubsub|shardchannels", "pubsub|shardnumsub"), _LISTEN),
    **dict.fromkeys(("client|list", "monitor"), _LOOK),
    **dict.fromkeys(("client|kill",), _MANAGE),
}


class Rights:
    """What the user of one connection may do. `login` None: the client has not logged in. `host`: its address."""

    def __init__(self, access: Access, host: str) -> None:
        self.access = access
        self._host = host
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
        """The name that Redis clients see."""
        return self.login.user if self.login is not None else "default"

    async def log_in(self, user: bytes, password: bytes) -> None:
        """Log in with a password. After a failure, an earlier login stays. Raises RedisError."""
        access, name, text = self.access, user.decode(errors="replace"), password.decode(errors="surrogateescape")
        try:
            self.login = await access.logins.check(name, text, access.rules, self._host)
        except TooManyFailures as error:
            raise RedisError(f"WRONGPASS {error}") from error
        except LoginRefused as error:
            raise RedisError(WRONG_PASSWORD) from error

    def require(self, name: str, database: int, *, writes: bool = False) -> None:
        """Check that the client may run a command. Raises RedisError."""
        if not self.access.has_users or name in BEFORE_LOGIN:
            return
        if not self.is_admitted:
            raise RedisError("NOAUTH Authentication required.")
        rule = RULES.get(name) or (_WRITE if writes else _READ)
        self._require(rule.right, (_TABLES[database],) if rule.tables is None else rule.tables, name)

    def require_database(self, database: int) -> None:
        """Check that a command may write to a database that one of its arguments names. Raises RedisError."""
        if self.access.has_users and database != SYSTEM_DATABASE:
            self._require(Right.WRITE, (_TABLES[database],), "move")

    def may_use(self, database: int) -> bool:
        """Whether the client may read and write a database."""
        return self.access.permits(self.login, Right.WRITE, _TABLES[database])

    def may_listen(self) -> bool:
        """Whether the client may get messages of channels."""
        return self.access.permits(self.login, _LISTEN.right, CHANNELS_TABLE)

    def may_monitor(self) -> bool:
        """Whether the client may see the commands of all others."""
        return self.access.permits(self.login, _LOOK.right, CLUSTER)

    def _require(self, right: Right, tables: tuple[str, ...], name: str) -> None:
        for table in tables:
            if not self.access.decide(self.login, right, (table,), self._host, name):
                where = f"table {table}" if table != CLUSTER else "all tables (*)"
                what = f"User {self.user} has no permissions to run the '{name}' command"
                raise RedisError(f"NOPERM {what}: it needs the right {right} on {where}")
