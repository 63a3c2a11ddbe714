"""The rights that a command can declare."""

from typing import Final, NamedTuple

from zkv.core.access.rules import CLUSTER, Right
from zkv.gateway.redis.model.tables import CHANNELS_TABLE, DATABASES, SYSTEM_DATABASE, table_name


class Need(NamedTuple):
    """The right that a command needs on each of `tables`. None stands for the table of the connection's database."""

    right: Right
    tables: tuple[str, ...] | None = None
    needs_login: bool = True


NO_LOGIN: Final = Need(Right.READ, (), needs_login=False)
ANY_USER: Final = Need(Right.READ, ())
READ: Final = Need(Right.READ)
WRITE: Final = Need(Right.WRITE)
WRITE_ALL: Final = Need(Right.WRITE, tuple(map(table_name, range(DATABASES))))
WRITE_FUNCTIONS: Final = Need(Right.WRITE, (table_name(SYSTEM_DATABASE),))  # they run with the rights of their callers
LISTEN: Final = Need(Right.READ, (CHANNELS_TABLE,))
PUBLISH: Final = Need(Right.WRITE, (CHANNELS_TABLE,))
INSPECT: Final = Need(Right.READ, (CLUSTER,))
MANAGE: Final = Need(Right.ADMIN, (CLUSTER,))
