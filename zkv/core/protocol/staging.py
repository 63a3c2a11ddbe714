"""Messages with which a restore replaces tables in one step (rule 76).

Each `name` is that of a staged table during its load, see `zkv.core.staged_names`.
"""

from typing import Annotated, Final

from msgspec import Meta

from zkv.core.message import Message
from zkv.core.protocol.messages import CreateTable
from zkv.core.shardmap.messages import Name
from zkv.ids import TableId

# The tables of a restore that is silent for so long are dropped. If a silent restore continues later, its switch is
# refused (rule 76).
STAGING_LEASE_MS: Final = 300_000
# This lease applies while the restore has a journal, so that its repetition can continue it (rule 122).
JOURNAL_LEASE_MS: Final = 86_400_000

_Version = Annotated[int, Meta(ge=0, le=2**62)]


class StageTable(CreateTable, tag=250, frozen=True, gc=False):
    """Client to coordinator: create a staged table whose versions begin far above `highest_version`."""

    highest_version: _Version = 0


class RenewStaging(Message, tag=251, frozen=True, gc=False):
    """Client to coordinator: the restore with this staged table still runs.

    The table need not exist. The reply is NotPossible if a process is too old for staged tables.
    """

    id: int
    name: Name


class SwitchTables(Message, tag=252, frozen=True, gc=False):
    """Client to coordinator: let these staged tables, by name and id, replace the tables with their final names.

    `highest_version` is the highest that the replaced tables have given so far. The quota of a Redis database outlasts
    its table, unless the final name is in `without_quota`.
    """

    id: int
    tables: Annotated[dict[Name, TableId], Meta(min_length=1)]
    highest_version: _Version
    without_quota: tuple[Name, ...] = ()
