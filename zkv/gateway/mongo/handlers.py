"""The handlers of commands. `command` declares one, with its right, fields and flags."""

from collections.abc import Awaitable, Callable
from typing import Final

from zkv.core.access.rules import Right
from zkv.gateway.mongo.call import Call, Reply
from zkv.gateway.mongo.command_fields import ANY, GENERIC_FIELDS, Fields, Kind
from zkv.gateway.mongo.command_table import COMMANDS, Command, Needs

Handler = Callable[[Call], Awaitable[Reply]]
HANDLERS: Final[dict[str, Handler]] = {}  # it has the same names as COMMANDS
_ON_DATA: Final = {Needs.WRITE: Right.WRITE, Needs.ADMIN: Right.ADMIN}
_ON_CLUSTER: Final = {Needs.READ_CLUSTER: Right.READ, Needs.ADMIN_CLUSTER: Right.ADMIN}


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
            HANDLERS[name] = run
            COMMANDS[name] = Command(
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
