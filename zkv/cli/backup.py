"""The commands `zkv backup` and `zkv restore`."""

import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Annotated, NamedTuple

import typer
from msgspec import structs

import zkv
from zkv.backup.format import (
    ArchivedAccess,
    ArchivedTable,
    ArchiveWriter,
    Content,
    Header,
    HeaderWithQuotas,
    LargePart,
    read_archive,
    rows_in,
)
from zkv.backup.quotas import archived_quotas, restorable_quotas, restore_quotas
from zkv.backup.row_writer import RowWriter
from zkv.backup.saving import contents
from zkv.backup.tables import archived_table, create_table, raise_versions, restored_version_floor
from zkv.backup.users import archived_access, restore_access
from zkv.cli import options as o
from zkv.cli.file_progress import ReportProgress, progress, writing
from zkv.cli.interrupts import InterruptFlag
from zkv.cli.render import note, print_json
from zkv.client import documents
from zkv.client.callback_client import CallbackClient
from zkv.documents.store.restores import SavedRow, is_restored_last, restore_catalogue
from zkv.errors import NoSuchTable, TableExists, ZkvError

_TIMEOUT_S = 30.0
_INCOMPLETE = "the tables are incomplete: repeat the command with --replace"

_OWNER_ONLY = 0o600

UsersOption = Annotated[bool, typer.Option("--users/--no-users", help="Include users and roles.")]


def backup(
    path: Annotated[str, typer.Argument(metavar="FILE|DIR", help="The backup, or the directory for a new one.")],
    users: UsersOption = True,
    address: o.AddressOption = o.ADDRESS,
    timeout: o.TimeoutOption = _TIMEOUT_S,
    as_json: o.JsonOption = False,
) -> None:
    """Save all tables as of one moment, and the users and roles, while the cluster serves.

    An existing file is replaced only after a complete backup. In a directory, the file is named after the time. `-`
    writes to stdout.

    Example: zkv backup monday.zkv
    Example: zkv backup backups/
    """
    created_s = int(time.time())
    if path.endswith("/") or (path != "-" and Path(path).is_dir()):
        path = str(Path(path, time.strftime("zkv-%Y%m%dT%H%M%SZ.zkv", time.gmtime(created_s))))
    with o.connected(address, timeout) as client:
        access = archived_access(client) if users else ArchivedAccess()
        if access is None:
            note("zkv: users and roles are not saved: only a client with admin.keys can read them")
        with client.snapshot() as view:
            tables = tuple([archived_table(info, pins) for info, pins in view.contents.tables.values()])
            header = Header(created_s, view.contents.newest, tables, access or ArchivedAccess())
            header = _with_quotas(client, header)
            rows = _write_archive(path, header, contents(client, view, tables))
    _report(f"saved to {path}" if path != "-" else "saved", path, header, rows, as_json=as_json and path != "-")


def _with_quotas(client: zkv.Client, header: Header) -> Header:
    quotas = archived_quotas(client, {table.name for table in header.tables})
    if quotas is None:
        note("zkv: quotas are not saved: no coordinator replies")
    return HeaderWithQuotas(**structs.asdict(header), quotas=quotas) if quotas else header


def _write_archive(path: str, header: Header, pieces: Iterator[Content]) -> int:
    """Returns the number of rows."""
    with writing(path, mode=_OWNER_ONLY) as file, progress("rows saved", None, None) as report:
        writer = ArchiveWriter(file, header, can_rewind=path != "-" and file.seekable())
        for piece in pieces:
            writer.write_part(piece) if isinstance(piece, LargePart) else writer.write(piece.table, piece.rows)
            report(writer.rows)
        writer.close()
    return writer.rows


def restore(
    path: Annotated[str, typer.Argument(metavar="FILE", help="The backup.")],
    replace: Annotated[
        bool, typer.Option("--replace", help="Replace tables, users and roles of the same names, with all rows.")
    ] = False,
    users: UsersOption = True,
    address: o.AddressOption = o.ADDRESS,
    timeout: o.TimeoutOption = _TIMEOUT_S,
    as_json: o.JsonOption = False,
) -> None:
    """Create the users, roles and tables of a backup, with all rows.

    The whole file is checked first. The cluster may serve other tables meanwhile. Tables that exist and have rows are
    refused without --replace. After an interruption, repeat the command with --replace.

    Example: zkv restore monday.zkv
    """
    size = Path(path).stat().st_size
    with Path(path).open("rb") as file:
        with progress("rows checked", file, size) as report:
            header, pieces = read_archive(file)
            total = sum(map(rows_in, _reported(pieces, report)))
        header = header if users else structs.replace(header, access=ArchivedAccess())
        saved = header.quotas if isinstance(header, HeaderWithQuotas) else ()
        with o.connected(address, timeout) as client:
            present = _present_tables(client, header.tables, replace=replace)
            quotas = restorable_quotas(client, saved, {table.name for table in header.tables})
            for skipped in [one.name for one in saved if one not in quotas]:
                note(f"zkv: the quota of {skipped} is not restored: the table has rows, and is not in the backup")
            restore_access(client, header.access, replace=replace)  # first: gateways then require a login for the rows
            _prepare_tables(client, header, present, timeout, replace=replace)
            with _incomplete_after_failure():
                restore_quotas(client, quotas, with_limits=False)
        file.seek(0)
        interruption = InterruptFlag()
        with _incomplete_after_failure(), CallbackClient(address, timeout_s=timeout) as driver, interruption:
            driver.ready()
            writer = RowWriter(driver, lambda: interruption.is_set)
            with progress("rows restored", file, size) as report:
                _, pieces = read_archive(file)
                last = _write_rows(writer, header, _reported(pieces, report))
            if last and not writer.stops:
                _write_catalogue(address, timeout, last)
    if interruption.is_set:
        note(f"zkv: interrupted; {_INCOMPLETE}")
        raise typer.Exit(o.INTERRUPTED)
    if quotas:
        with _incomplete_after_failure(), o.connected(address, timeout) as client:
            restore_quotas(client, quotas, with_limits=True)
    _report("restored", path, header, total, as_json=as_json)


def _write_rows(writer: RowWriter, header: Header, pieces: Iterator[Content]) -> list[SavedRow]:
    """Returns the rows of the catalogue of documents, which it does not write."""
    last: list[SavedRow] = []
    for piece in pieces:
        table = header.tables[piece.table]
        if isinstance(piece, LargePart):
            writer.write_part(table.name, piece)
        else:
            kept = {row.key: row for row in piece.rows if table.delimiter and is_restored_last(table.name, row.key)}
            last += [SavedRow(row.key, row.value, row.ttl_ms) for row in kept.values()]
            writer.write(table.name, [row for row in piece.rows if row.key not in kept])
        if writer.stops:
            break
    writer.finish()
    return last


def _write_catalogue(address: str, timeout_s: float, rows: Sequence[SavedRow]) -> None:
    with o.connected(address, timeout_s) as client:
        documents.run(client.ask, restore_catalogue(rows, documents.environment))


@contextmanager
def _incomplete_after_failure() -> Iterator[None]:
    """Say that the tables are incomplete if an error or Ctrl-C ends the block."""
    try:
        yield
    except ZkvError as error:
        error.advice = _INCOMPLETE
        raise
    except KeyboardInterrupt:
        note(f"zkv: interrupted; {_INCOMPLETE}")
        raise


class _Present(NamedTuple):
    """The names of tables that exist: those that can be used as they are, and those that are dropped."""

    usable: set[str]
    dropped: list[str]


def _present_tables(client: zkv.Client, tables: Sequence[ArchivedTable], *, replace: bool) -> _Present:
    """Raises TableExists without `replace` if a table has rows or other options."""
    existing = {info.name for info in client.shard_map().tables}
    usable = {table.name for table in tables if table.name in existing and not replace and _is_usable(client, table)}
    refused = [table.name for table in tables if table.name in existing - usable]
    if refused and not replace:
        what = f"the cluster has tables of the backup already: {', '.join(refused)}"
        raise TableExists(what, advice="--replace drops them first")
    return _Present(usable, refused)


def _prepare_tables(client: zkv.Client, header: Header, present: _Present, timeout_s: float, *, replace: bool) -> None:
    """Create the tables. Each version from now on is above all that the cluster of the backup has given."""
    floor = restored_version_floor(header, int(time.time()))
    with _incomplete_after_failure():
        for table in header.tables:
            if table.name in present.dropped:
                _drop(client, table, timeout_s)
            if table.name not in present.usable:
                _create(client, table, timeout_s, replace=replace)
        for table in header.tables:
            raise_versions(client, table.name, floor, timeout_s)


def _create(client: zkv.Client, table: ArchivedTable, timeout_s: float, *, replace: bool) -> None:
    """Create a table. With `replace`, one that a gateway has created meanwhile is dropped.

    A new cluster also creates its default table after some seconds.
    """
    end_s = time.monotonic() + timeout_s
    while True:
        try:
            create_table(client, table, timeout_s)
        except TableExists:
            if _is_usable(client, table):
                return
            if not replace or time.monotonic() > end_s:
                raise
        else:
            return
        _drop(client, table, timeout_s)


def _drop(client: zkv.Client, table: ArchivedTable, timeout_s: float) -> None:
    with suppress(NoSuchTable):
        client.drop_table(table.name, timeout_s=timeout_s)


def _is_usable(client: zkv.Client, table: ArchivedTable) -> bool:
    """Whether the table has the options of the archived one, and no rows."""
    if next(client.scan(table=table.name, limit=1), None) is not None:  # this also waits until the map has the table
        return False
    info = next(info for info in client.shard_map().tables if info.name == table.name)
    return (info.partitioner, info.delimiter) == (table.partitioner, table.delimiter)


def _reported(pieces: Iterator[Content], report: ReportProgress) -> Iterator[Content]:
    count = 0
    for piece in pieces:
        yield piece
        count += rows_in(piece)
        report(count)


def _report(what: str, path: str, header: Header, rows: int, *, as_json: bool) -> None:
    tables, users = [table.name for table in header.tables], [user.name for user in header.access.users]
    if as_json:
        print_json({"file": path, "tables": tables, "rows": rows, "users": users})
    else:
        also = f" and {_counted(len(users), 'user')}" if users else ""
        note(f"{_counted(rows, 'row')} of {_counted(len(tables), 'table')}{also} {what}")


def _counted(count: int, noun: str) -> str:
    return f"{count:,} {noun}{'' if count == 1 else 's'}"
