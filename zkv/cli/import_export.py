"""`zkv import` and `zkv export`: copy many rows between a file and a table."""

from collections.abc import Iterable, Iterator
from contextlib import AbstractContextManager, closing, nullcontext
from enum import StrEnum
from functools import partial
from itertools import islice
from pathlib import Path
from typing import Annotated, BinaryIO

import typer

import zkv
from zkv import limits
from zkv.cli import options as o
from zkv.cli.file_progress import counted, progress, writing
from zkv.cli.import_documents import import_documents
from zkv.cli.import_server import import_from
from zkv.cli.interrupts import InterruptFlag
from zkv.cli.render import data_input, data_output, note, print_json
from zkv.client.callback_client import CallbackClient
from zkv.core.client.scan import Scan
from zkv.core.shard.large_values.messages import LargeValue, StoredValue
from zkv.errors import ConditionFailed, InvalidRequest
from zkv.files.documents import read_documents
from zkv.files.formats import Format, Reading, format_of, read_lines, write_long_row, write_row, write_tsv
from zkv.files.loader import Loader
from zkv.files.polled_input import polled
from zkv.moving.move import Options

_ERRORS_SHOWN = 100
_DRY_RUN_ROWS = 10
_TIMEOUT_S = 30.0


class FileFormat(StrEnum):
    """The formats of rows, and `rdb` for the databases of the Redis gateway."""

    tsv = "tsv"
    csv = "csv"
    jsonl = "jsonl"
    rdb = "rdb"


def _row_format(path: str, form: FileFormat | None) -> Format | None:
    """The format that the option names, or else the name of the file. None: it is RDB."""
    if form is None:
        return None if path.lower().endswith(".rdb") else format_of(path)
    return None if form is FileFormat.rdb else Format(form)


def import_rows(
    path: Annotated[str, typer.Argument(metavar="[FILE]", help="Input file; default: stdin (`-`).")] = "-",
    form: Annotated[
        FileFormat | None,
        typer.Option("--format", "-f", help="Format of the rows; default: by the name of the file, or else tsv."),
    ] = None,
    table: o.TableOption = o.TABLE,
    address: o.AddressOption = o.ADDRESS,
    timeout: o.TimeoutOption = _TIMEOUT_S,
    as_json: o.JsonOption = False,
    key: Annotated[
        str | None,
        typer.Option(help="Column or field of the key. The others become a JSON object as the value.", metavar="NAME"),
    ] = None,
    header: Annotated[
        bool | None, typer.Option("--header/--no-header", help="Whether the first row of a csv file has titles.")
    ] = None,
    delimiter: Annotated[
        str | None,
        typer.Option(help="Delimiter of a csv file: comma, semicolon, tab, pipe or a character.", metavar="NAME"),
    ] = None,
    encoding: Annotated[
        str | None,
        typer.Option(help="Encoding, such as cp1252 or utf-16. `binary` keeps the bytes of each row.", metavar="NAME"),
    ] = None,
    dry_run: Annotated[bool, typer.Option("--dry-run", help="Print the first rows and write nothing.")] = False,
    documents: Annotated[
        str | None,
        typer.Option(help="Store each row as a document of this collection.", metavar="DATABASE.COLLECTION"),
    ] = None,
    server: Annotated[
        str | None,
        typer.Option(
            "--from",
            metavar="URI",
            help="Copy from MongoDB or Redis: the URI's database, or all. The password can be in ZKV_SOURCE_PASSWORD.",
        ),
    ] = None,
    follow: Annotated[bool, typer.Option("--follow", help="Apply the changes of the source until Ctrl-C.")] = False,
    verify: Annotated[
        bool, typer.Option("--verify", help="Only compare the source with zkv; with --follow, at the end.")
    ] = False,
    replace: Annotated[
        bool,
        typer.Option(
            "--replace",
            help="Replace whole collections or Redis databases: what only zkv has is deleted. A file replaces keys.",
        ),
    ] = False,
    skip_unsupported: Annotated[
        bool, typer.Option("--skip-unsupported", help="Leave out the parts of the source that zkv does not support.")
    ] = False,
) -> None:
    """Write the rows of a file to a table or a collection, or copy the data of another database.

    The exit code is 1 if a line was rejected, and 2 if an option must say how to read the file. After Ctrl-C, the
    reported number of rows is the number of rows written from the start of the file.

    With --from or an RDB file, the same command continues an interrupted import, and --dry-run only lists what is in
    its way. The exit code is 1 if something was refused or differs.

    Example: zkv import names.tsv --table names
    Example (csv from Excel): zkv import users.csv --key email --dry-run
    Example (documents): zkv import people.csv --documents shop.people
    Example (MongoDB): zkv import --from mongodb://127.0.0.1:27018/shop --follow --verify
    Example (Redis): zkv import --from redis://127.0.0.1:6380 --follow --verify
    Example (snapshot of Redis): zkv import dump.rdb
    """
    reading = Reading(encoding=encoding, delimiter=delimiter, header=header, key=key)
    moving = Options(follow, verify, replace, skip_unsupported, dry_run)
    if server is not None:
        if (path, form, table, reading, documents) != ("-", None, o.TABLE, Reading(), None):
            raise InvalidRequest("--from excludes a file, its options and --table", advice="leave them out")
        import_from(server, moving, address, timeout, as_json=as_json)
        return
    if (rows := _row_format(path, form)) is None:
        if (table, reading, documents) != (o.TABLE, Reading(), None):
            raise InvalidRequest("an RDB file excludes --table and the options of rows", advice="leave them out")
        import_from(path, moving, address, timeout, as_json=as_json, is_file=True)
        return
    if moving != Options(is_dry_run=dry_run):
        raise InvalidRequest("--follow, --verify, --replace and --skip-unsupported need --from", advice="add it")
    _import_file(path, rows, reading, table, documents, address, timeout, as_json=as_json, dry_run=dry_run)


def _import_file(
    path: str,
    form: Format,
    reading: Reading,
    table: str,
    documents: str | None,
    address: str,
    timeout: float,
    *,
    as_json: bool,
    dry_run: bool,
) -> None:
    _check_options(form, reading)
    if documents is not None:
        if table != o.TABLE:
            raise InvalidRequest("--table and --documents exclude each other", advice="give one of them")
        with _reading(path) as source, progress("documents imported", source, _size(path)) as report:
            rows = counted(read_documents(source, form, reading), report)
            import_documents(rows, documents, address, timeout, as_json=as_json, dry_run=dry_run)
        return
    if dry_run:
        _show_first_rows(path, form, reading, as_json=as_json)
        return
    with _reading(path) as source, CallbackClient(address, timeout_s=timeout) as driver:
        driver.ready()
        interruption = InterruptFlag()
        loader = Loader(driver, table, lambda: interruption.is_set)
        with interruption, progress("rows imported", source, _size(path)) as report:
            lines = read_lines(polled(source, driver, loader.send, loader.stops), form, reading)
            loader.load(counted(lines, report))
            if interruption.is_set:
                note("zkv: waiting for the requests in flight; press Ctrl-C again to stop immediately")
            loader.finish()
    _report(loader, as_json=as_json)
    if loader.failure is not None:
        raise loader.failure
    if loader.refusal is not None:
        raise _refused(loader.refusal, loader.stored)
    if interruption.is_set:
        raise typer.Exit(o.INTERRUPTED)
    if loader.rejected:
        raise typer.Exit(o.FAILED)


def _check_options(form: Format, reading: Reading) -> None:
    """Raises InvalidRequest if an option does not apply to the format."""
    if form is not Format.csv and (reading.delimiter is not None or reading.header is not None):
        raise InvalidRequest("--delimiter and --header apply to csv files", advice="add --format csv")
    if form is Format.tsv and reading.key is not None:
        raise InvalidRequest("--key applies to csv and jsonl files", advice="add --format csv or --format jsonl")


def _show_first_rows(path: str, form: Format, reading: Reading, *, as_json: bool) -> None:
    """Print the first rows as they would be stored, in the form of `zkv scan`."""
    write = write_row(Format.jsonl) if as_json else write_tsv
    with _reading(path) as source:
        lines = list(islice(read_lines(source, form, reading), _DRY_RUN_ROWS))
    output = data_output()
    output.writelines(write(line.key, line.value) for line in lines if not line.fault)
    output.flush()
    faults = [line for line in lines if line.fault]
    for line in faults:
        note(f"line {line.number}: {line.fault}")
    if faults:
        raise typer.Exit(o.FAILED)


def _refused(refusal: InvalidRequest, stored: int) -> typer.Exit:
    """Print why the file cannot be read further, and return the exit."""
    written = f"{stored:,} rows before it were written" if stored else "nothing was written"
    note(f"zkv: {refusal.what}; {written}; {refusal.advice}")
    return typer.Exit(o.USAGE)


def _report(loader: Loader, *, as_json: bool) -> None:
    errors = sorted(loader.errors)
    if as_json:
        lines = [{"line": number, "why": reason} for number, reason in errors]
        print_json({"rows": loader.stored, "refused": loader.rejected, "lines": lines})
    elif loader.refusal is None or loader.stored or loader.rejected:
        note(f"{loader.stored:,} rows imported, {loader.rejected:,} lines rejected")
        for number, reason in errors[:_ERRORS_SHOWN]:
            note(f"line {number}: {reason}")
        if loader.rejected > _ERRORS_SHOWN:
            note(f"{loader.rejected - _ERRORS_SHOWN:,} more errors (use --json to list them)")


def export_rows(
    path: Annotated[str, typer.Argument(metavar="[FILE]", help="Output file; default: stdout (`-`).")] = "-",
    form: Annotated[
        FileFormat | None, typer.Option("--format", "-f", help="Format; default: tsv, or rdb for a file named *.rdb.")
    ] = None,
    prefix: Annotated[str | None, typer.Option(help="Export only keys with this prefix.", metavar="TEXT")] = None,
    table: o.TableOption = o.TABLE,
    address: o.AddressOption = o.ADDRESS,
    timeout: o.TimeoutOption = _TIMEOUT_S,
) -> None:
    """Write the rows of a table to a file or stdout.

    Hash tables have no defined order. An existing file is replaced only after a complete export.

    The format rdb has all Redis databases and functions. Redis 7.2 or later and Valkey load it.

    Example: zkv export --table names | sort > names.tsv
    Example (for Redis): zkv export dump.rdb
    """
    if _row_format(path, form) is None:
        if (prefix, table) != (None, o.TABLE):
            raise InvalidRequest("an RDB file excludes --table and --prefix", advice="leave them out")
        _export_rdb(path, address, timeout)
        return
    rows_form = Format(form or Format.tsv)
    key_prefix = None if prefix is None else o.argument_bytes(prefix)
    with o.connected(address, timeout) as client:
        rows = _rows(client, Scan(table, prefix=key_prefix, headers=True))
        with writing(path) as target, progress("rows exported", None, None) as report:
            target.writelines(_lines(client, table, rows_form, counted(rows, report)))
            target.flush()


def _export_rdb(path: str, address: str, timeout_s: float) -> None:
    from zkv.gateway.redis.rdb.files import encode_file
    from zkv.moving.redis.stored import all_records
    from zkv.moving.redis.target import Target

    with (
        o.connected(address, timeout_s) as client,
        closing(Target(client, address, timeout_s)) as redis,
        closing(all_records(client)) as records,
        writing(path) as file,
        progress("keys exported", None, None) as report,
    ):
        file.writelines(encode_file(redis.libraries().values(), counted(records, report)))
        file.flush()


def _rows(client: zkv.Client, scan: Scan) -> Iterator[tuple[bytes, StoredValue]]:
    """The next page is on its way while the caller writes one."""
    pending = client.ask(request) if (request := scan.next_request()) is not None else None
    while pending is not None:
        page = pending.result()
        scan.add_page(page)
        pending = client.ask(request) if (request := scan.next_request()) is not None else None
        yield from ((key, value) for key, _, value in page.rows)


def _lines(client: zkv.Client, table: str, form: Format, rows: Iterable[tuple[bytes, StoredValue]]) -> Iterator[bytes]:
    write = write_row(form)
    for key, value in rows:
        if not isinstance(value, LargeValue):
            yield write(key, value)
            continue
        try:  # the page can be old by now
            source = client.open(key, "rb", table=table)
        except ConditionFailed:  # there is no row
            continue
        with source:
            yield from write_long_row(form, key, iter(partial(source.read, limits.PIECE_BYTES), b""))


def _reading(path: str) -> AbstractContextManager[BinaryIO]:
    return nullcontext(data_input()) if path == "-" else Path(path).open("rb")


def _size(path: str) -> int | None:
    return None if path == "-" or not Path(path).is_file() else Path(path).stat().st_size
