"""The table of commands, with the right, fields and flags of each. `handlers.command` fills it."""

from enum import Enum
from typing import Final, NamedTuple

from zkv.core.access.rules import Right
from zkv.core.formats import tenants
from zkv.documents.errors import Code, DocumentError
from zkv.documents.store.layout import limits
from zkv.gateway.mongo.command_fields import Fields, check_fields, unknown_field
from zkv.gateway.mongo.frames import Request
from zkv.gateway.mongo.read_concern import check_read_concern

VERSION: Final = "7.0.0"  # of the MongoDB whose commands and errors the gateway has
VERSION_ARRAY: Final = [7, 0, 0, 0]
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


class Command(NamedTuple):
    """One entry of the table of commands. `handlers.command` explains the flags.

    `fields` has all fields that the command accepts, including its own name and the generic fields. `is_on_data` says
    whether it needs a right on collections, and `on_data` is that right. `on_cluster` is the right that it needs on the
    cluster, if any.
    """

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
    if len(database) > limits.DATABASE_BYTES_MAX and tenants.tenant_of(database) is None:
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
