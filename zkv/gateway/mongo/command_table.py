"""The table of commands. `command` declares one: its handler, right, fields and flags."""

from collections.abc import Awaitable, Callable
from enum import Enum
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from zkv.core.access.rules import Right
from zkv.documents.errors import Code, DocumentError
from zkv.documents.store.layout import limits
from zkv.gateway.mongo.command_fields import ANY, GENERIC_FIELDS, Fields, Kind, check_fields, unknown_field
from zkv.gateway.mongo.frames import Request
from zkv.gateway.mongo.read_concern import check_read_concern

if TYPE_CHECKING:
    from zkv.gateway.mongo.call import Call

Reply = dict[str, Any]
Handler = Callable[["Call"], Awaitable[Reply]]
_NAME_CHARACTERS: Final = 100  # of an unknown command in a message
_DUPLICATE_FIELD: Final = 40413


class Needs(Enum):
    """The right that a client needs for a command.

    READ, WRITE and ADMIN are the minimum on each database and collection that the command opens. The store checks them
    as it opens each one, and asks for more where it writes: see `rights.Rights`.
    """

    NOTHING = "nothing"  # not even a login
    LOGIN = "a login"
    READ = "read"
    WRITE = "write"
    ADMIN = "admin"
    READ_CLUSTER = "read on the cluster"
    ADMIN_CLUSTER = "admin on the cluster"


_ON_DATA: Final = {Needs.WRITE: Right.WRITE, Needs.ADMIN: Right.ADMIN}
_ON_CLUSTER: Final = {Needs.READ_CLUSTER: Right.READ, Needs.ADMIN_CLUSTER: Right.ADMIN}


class Command(NamedTuple):
    """One entry of the table of commands. The function `command` explains the flags.

    `fields` has all fields that the command accepts, including its own name and the generic fields. `is_on_data` says
    whether it needs a right on collections, and `on_data` is that right. `on_cluster` is the right that it needs on the
    cluster, if any.
    """

    run: Handler
    help: str
    right: Needs
    is_on_data: bool
    on_data: Right
    on_cluster: Right | None
    fields: Fields
    sequence: str
    takes_other_fields: bool
    is_for_admin: bool
    is_in_transactions: bool
    ends_transaction: bool


COMMANDS: Final[dict[str, Command]] = {}


def command(
    *names: str,
    right: Needs,
    value: Kind = ANY,
    fields: Fields | None = None,
    sequence: str = "",
    takes_other_fields: bool = False,
    is_for_admin: bool = False,
    is_in_transactions: bool = False,
    ends_transaction: bool = False,
) -> Callable[[Handler], Handler]:
    """Declare a handler as the command with these names. The first line of its docstring is the command's help.

    The options are:

    - `value`: the type of the command's first field. `fields`: the types of its other fields.
    - `sequence`: the field that drivers may send as a document sequence instead of in the body.
    - `takes_other_fields`: unknown fields are accepted.
    - `is_for_admin`: the command runs only in the database `admin`.
    - `is_in_transactions`: it may be part of a transaction. `ends_transaction`: it commits or aborts one.
    """

    def declare(run: Handler) -> Handler:
        for name in names:
            assert name not in COMMANDS
            COMMANDS[name] = Command(
                run,
                (run.__doc__ or "").partition("\n")[0],
                right,
                right is Needs.READ or right in _ON_DATA,
                _ON_DATA.get(right, Right.READ),
                _ON_CLUSTER.get(right),
                {**GENERIC_FIELDS, **(fields or {}), name: value},
                sequence,
                takes_other_fields,
                is_for_admin,
                is_in_transactions,
                ends_transaction,
            )
        return run

    return declare


def find_command(name: str) -> Command:
    """The command with this name. Raises DocumentError."""
    found = COMMANDS.get(name)
    if found is None:
        raise DocumentError(f"no such command: '{name[:_NAME_CHARACTERS]}'", Code.CommandNotFound)
    return found


def check_request(declared: Command, request: Request) -> None:
    """Raise DocumentError if the request has an unknown field, a wrong type, or options that contradict each other.

    If a name occurs twice in the body, the last value counts. The body is decoded only once, so the check and the
    handler see the same value.
    """
    name, body = request.name, request.body
    database = body.get("$db")
    if not isinstance(database, str):
        raise DocumentError("OP_MSG requests require a $db argument", 40571)
    if len(database) > limits.DATABASE_BYTES_MAX:
        raise DocumentError(f"a database name has at most {limits.DATABASE_BYTES_MAX} bytes", Code.InvalidNamespace)
    if declared.is_for_admin and database != "admin":
        raise DocumentError(f"{name} may only be run against the admin database.", Code.Unauthorized)
    check_fields(name, body, declared.fields, takes_others=declared.takes_other_fields)
    for field in request.sequences:
        if not field or field != declared.sequence:
            raise unknown_field(name, field)
        if field in body:
            raise DocumentError(f"BSON field '{name}.{field}' is a duplicate field", _DUPLICATE_FIELD)
    if body.get("autocommit") is not False and (body.get("autocommit") or body.get("startTransaction")):
        raise DocumentError("a command of a transaction needs autocommit: false", Code.InvalidOptions)
    if "readConcern" in body:
        check_read_concern(name, body)
