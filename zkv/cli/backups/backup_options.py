"""What the commands about backups share: options, and their lines of output."""

from collections.abc import Sequence
from typing import Annotated

import typer

from zkv.backup.encryption import KEY_VARIABLE
from zkv.backup.retention import Policy, Pruned
from zkv.cli.completion import table_names
from zkv.cli.render import note
from zkv.cli.units import duration_option

TIMEOUT_S = 30.0

UsersOption = Annotated[
    bool | None,
    typer.Option("--users/--no-users", help="Include users and roles.", show_default="only with all tables"),
]
TablesOption = Annotated[
    list[str] | None,
    typer.Option("--table", "-t", metavar="NAME", help="Only this table; can be repeated.", autocompletion=table_names),
]
KeyOption = Annotated[
    str | None,
    typer.Option(
        "--encryption-key",
        envvar="ZKV_BACKUP_KEY_FILE",
        metavar="FILE",
        help=f"Key file of encrypted backups. Or set {KEY_VARIABLE} to the key itself.",
    ),
]
KeepOption = Annotated[
    int | None, typer.Option("--keep", metavar="N", min=1, help="Delete backups, except for the N newest.")
]
KeepForOption = Annotated[
    float | None,
    duration_option(
        "--keep-for", needs_unit=True, help="Delete backups older than this, such as 30d. It needs a unit."
    ),
]
AdoptOption = Annotated[
    bool, typer.Option("--adopt", help="Make this cluster the owner of another cluster's location. Give it only once.")
]
ProcessesOption = Annotated[
    int | None,
    typer.Option(
        "--processes",
        metavar="N",
        min=1,
        max=256,
        help="Processes that share the parts of a large backup.",
        show_default="above 1 GiB, one for each core, and at most 4",
    ),
]


def policy_of(keep: int | None, keep_for: float | None) -> Policy | None:
    """Return the retention policy of `--keep` and `--keep-for`, or None if neither is given."""
    return None if keep is None and keep_for is None else Policy(keep, keep_for)


def note_refused(pruned: Pruned) -> None:
    """Print a line on stderr for each backup that has failed the check of retention, with the reason."""
    for name, why in pruned.refused.items():
        note(f"zkv: {name} does not count as a backup: {why}")


def summary(
    rows: int,
    tables: Sequence[str],
    users: Sequence[str],
    collections: Sequence[str] = (),
    apps: Sequence[str] = (),
    tenants: Sequence[str] = (),
) -> str:
    """Describe the content of a backup, such as "2 rows of 1 table and 3 users"."""
    parts = [counted(len(tables), "table")] if tables or not (collections or apps or tenants) else []
    parts += [
        counted(len(names), noun)
        for names, noun in ((apps, "app"), (tenants, "tenant"), (collections, "collection"), (users, "user"))
        if names
    ]
    return f"{counted(rows, 'row')} of {' and '.join(parts)}"


def counted(count: int, noun: str) -> str:
    """Return the number with its noun in the singular or plural, such as "3 users"."""
    return f"{count:,} {noun}{'' if count == 1 else 's'}"
