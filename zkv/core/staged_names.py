"""The names of staged tables, which a restore loads beside the tables that they will replace (rule 76).

zkv-load-RESTORE.NAME   is being loaded, and is dropped if its restore ends early
zkv-next-RESTORE.NAME   is complete, and gets the name NAME once the present table of that name is dropped

A NAME that begins with JOURNAL is that of no table. Such a staged table records the progress of its restore.

The whole state of a switch is in these names. So older clients can read the map, and a recovered map has that state.
"""

import re
from typing import Final, NamedTuple

JOURNAL: Final = "zkv-journal-"
_PREFIX: Final = "zkv-"
_NAME: Final = re.compile(r"zkv-(load|next)-([0-9a-f]{8})\.(.+)", re.DOTALL)


class Staged(NamedTuple):
    """The parts of a staged table's name. All tables of one restore have the same random `restore` of 32 bits."""

    restore: int
    target: str
    is_complete: bool = False

    @property
    def is_journal(self) -> bool:
        """Whether the table has the progress of a restore that can be continued."""
        return self.target.startswith(JOURNAL)

    @property
    def name(self) -> str:
        """The name of the staged table."""
        return f"{_PREFIX}{'next' if self.is_complete else 'load'}-{self.restore:08x}.{self.target}"


def staged(name: str) -> Staged | None:
    """Parse the name of a staged table. Returns None for any other name."""
    found = _NAME.fullmatch(name) if name.startswith(_PREFIX) else None
    return None if found is None else Staged(int(found[2], 16), found[3], found[1] == "next")


def final_name(name: str) -> str:
    """Return the name that a staged table will get, or else `name`. It decides about rights and the layout of rows."""
    found = staged(name)
    return name if found is None else found.target


def is_switching(name: str) -> bool:
    """Whether this is the name of a complete staged table, whose switch has begun."""
    found = staged(name)
    return found is not None and found.is_complete
