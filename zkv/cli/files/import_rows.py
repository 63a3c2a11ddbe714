"""`zkv import`: copy many rows from a file to a table or a collection."""

from itertools import islice
from typing import TYPE_CHECKING, Annotated

import typer

from zkv.cli import options as o
from zkv.cli.file_progress import counted, progress
from zkv.cli.files.file_kinds import FileFormat, format_to_read
from zkv.cli.files.import_documents import TenantOption, import_documents, require_documents_for
from zkv.cli.files.import_server import import_from
from zkv.cli.files.input_file import InputFile
from zkv.cli.interrupts import InterruptFlag
from zkv.cli.render import data_output, note, print_json
from zkv.client.callback_client import CallbackClient
from zkv.errors import InvalidRequest
from zkv.files.column_types import Mark
from zkv.files.documents import Typing, with_all_digits
from zkv.files.formats import Format, Reading, write_row, write_tsv
from zkv.files.given_types import given_types
from zkv.files.loader import Loader
from zkv.files.polled_input import polled
from zkv.moving.move import Options

if TYPE_CHECKING:  # bson is loaded at the first use
    from zkv.cli.files.import_models import Target

_ERRORS_SHOWN = 100
_DRY_RUN_ROWS = 10
TIMEOUT_S = 30.0


FormatOption = Annotated[
    FileFormat | None,
    typer.Option("--format", "-f", help="Format; default: by the name of the file, or else tsv, jsonl for documents."),
]
KeyOption = Annotated[
    str | None,
    typer.Option(help="Column or field of the key. The others become a JSON object as the value.", metavar="NAME"),
]
HeaderOption = Annotated[
    bool | None, typer.Option("--header/--no-header", help="Whether the first row of a csv file has titles.")
]
FieldsOption = Annotated[
    str | None,
    typer.Option(
        metavar="NAME,...", help="Names of the columns of a csv file. With --header, they replace its titles."
    ),
]
DelimiterOption = Annotated[
    str | None,
    typer.Option(help="Delimiter of a csv file: comma, semicolon, tab, pipe or a character.", metavar="NAME"),
]
EncodingOption = Annotated[
    str | None,
    typer.Option(help="Encoding, such as cp1252 or utf-16. `binary` keeps the bytes of each row.", metavar="NAME"),
]
DocumentsOption = Annotated[
    str | None,
    typer.Option(help="Store each row as a document of this collection.", metavar="DATABASE.COLLECTION"),
]
SourceOption = Annotated[
    str | None,
    typer.Option(
        "--from",
        metavar="URI",
        help="Copy from MongoDB or Redis: the URI's database, or all. The password can be in ZKV_SOURCE_PASSWORD.",
    ),
]
DecimalOption = Annotated[
    Mark | None, typer.Option(metavar="MARK", help="With --documents: the decimal mark of all numbers of a csv file.")
]
TextOption = Annotated[
    list[str] | None, typer.Option(metavar="COLUMN", help="With --documents: keep this column of a csv file as text.")
]
TypeOption = Annotated[
    list[str] | None,
    typer.Option(
        "--type",
        metavar="COLUMN=TYPE",
        help="With --documents: a csv column's type: int, long, float, decimal, bool, date, uuid, objectid or json.",
    ),
]
NullOption = Annotated[
    list[str] | None, typer.Option(metavar="TEXT", help="With --documents: a cell with this text, such as NA, is null.")
]
ReplaceOption = Annotated[
    bool,
    typer.Option(
        "--replace", help="Delete and replace whole collections or Redis databases. An RDB file replaces only its keys."
    ),
]
RecordsOption = Annotated[
    str | None,
    typer.Option(metavar="FIELD", help="Import the array in this field of a JSON object, such as `features`."),
]
SkipOption = Annotated[
    int, typer.Option(min=0, metavar="N", help="Skip so many lines above the header of a csv or xlsx file.")
]
RawOption = Annotated[
    bool, typer.Option("--raw", help="With --documents: ignore the collection's model, and store what the file has.")
]
ModuleOption = Annotated[
    str | None,
    typer.Option(metavar="MODULE[:APP]", help="With --documents: the model in this module validates each line."),
]
SheetOption = Annotated[str | None, typer.Option(metavar="NAME", help="The sheet of an xlsx file that has several.")]


def import_rows(
    context: typer.Context,
    path: Annotated[str, typer.Argument(metavar="[FILE]", help="Input file; default: stdin (`-`).")] = "-",
    form: FormatOption = None,
    table: o.TableOption = o.TABLE,
    address: o.AddressOption = o.ADDRESS,
    timeout: o.TimeoutOption = TIMEOUT_S,
    as_json: o.JsonOption = False,
    key: KeyOption = None,
    header: HeaderOption = None,
    delimiter: DelimiterOption = None,
    encoding: EncodingOption = None,
    dry_run: Annotated[bool, typer.Option("--dry-run", help="Print the first rows and write nothing.")] = False,
    documents: DocumentsOption = None,
    decimal: DecimalOption = None,
    text: TextOption = None,
    server: SourceOption = None,
    follow: Annotated[bool, typer.Option("--follow", help="Apply the changes of the source until Ctrl-C.")] = False,
    verify: Annotated[
        bool, typer.Option("--verify", help="Only compare the source with zkv; with --follow, at the end.")
    ] = False,
    replace: ReplaceOption = False,
    skip_unsupported: Annotated[
        bool, typer.Option("--skip-unsupported", help="Leave out the parts of the source that zkv does not support.")
    ] = False,
    null: NullOption = None,
    records: RecordsOption = None,
    fields: FieldsOption = None,
    types: TypeOption = None,
    tenant: TenantOption = None,
    skip_lines: SkipOption = 0,
    raw: RawOption = False,
    module: ModuleOption = None,
    sheet: SheetOption = None,
) -> None:
    """Write the rows of a file to a table or a collection, or copy the data of another database.

    The exit code is 1 if a line was rejected, and 2 if an option must say how to read the file. After Ctrl-C, the
    reported number of rows is the number of rows written from the start of the file.

    With --from or an RDB file, the same command continues an interrupted import, and --dry-run only lists what is in
    its way. The exit code is 1 if something was refused or differs.

    Example: zkv import names.tsv --table names
    Example (from Excel): zkv import users.xlsx --key email --dry-run
    Example (documents): zkv import people.csv --documents shop.people
    Example (with validators): zkv import users.csv --documents shop.users --module shop
    Example (a tenant): zkv import contacts.csv --documents crm.contacts --tenant acme.com
    Example (MongoDB): zkv import --from mongodb://127.0.0.1:27018/shop --follow --verify
    Example (Redis): zkv import --from redis://127.0.0.1:6380 --follow --verify
    Example (snapshot of Redis): zkv import dump.rdb
    """
    require_documents_for(tenant, documents)
    names = None if fields is None else tuple(name.strip() for name in fields.split(","))
    _check_needs(documents, key, fields, module, is_raw=raw)
    reading = Reading(encoding, delimiter, header, key, records, names, skip_lines)
    file = InputFile(path, format_to_read(path, form, has_documents=documents is not None), reading, sheet)
    typing = Typing(decimal, tuple(text or ()), tuple(null or ()), given_types(types or (), text or ()))
    file.check_typing(typing, has_documents=documents is not None)
    moving = Options(follow, verify, replace, skip_unsupported, dry_run)
    if server is not None:
        if (path, form, table, reading, documents) != ("-", None, o.TABLE, Reading(), None):
            raise InvalidRequest("--from excludes a file, its options and --table", advice="leave them out")
        import_from(server, moving, address, timeout, as_json=as_json)
        return
    if file.form is FileFormat.rdb:
        if (table, reading, documents) != (o.TABLE, Reading(), None):
            raise InvalidRequest("an RDB file excludes --table and the options of rows", advice="leave them out")
        import_from(path, moving, address, timeout, as_json=as_json, is_file=True)
        return
    if moving != Options(is_dry_run=dry_run):
        raise InvalidRequest("--follow, --verify, --replace and --skip-unsupported need --from", advice="add it")
    file.check_options(has_documents=documents is not None)
    if documents is None:
        _import_file(file, table, address, timeout, as_json=as_json, dry_run=dry_run)
        return
    if table != o.TABLE:
        raise InvalidRequest("--table and --documents exclude each other", advice="give one of them")
    from zkv.cli.files.import_models import target_in_cluster, target_in_module

    if module is None:
        opening = target_in_cluster(documents, tenant, address, timeout, is_raw=raw, is_dry_run=dry_run)
    else:
        opening = target_in_module(context, module, documents, tenant, address, timeout)
    with opening as target:
        _import_collection(file, typing, target, as_json=as_json, dry_run=dry_run)


def _check_needs(
    documents: str | None, key: str | None, fields: str | None, module: str | None, *, is_raw: bool
) -> None:
    """Raise InvalidRequest if an option lacks another one, or contradicts it."""
    if documents is None and (is_raw or module is not None):
        raise InvalidRequest(f"{'--raw' if is_raw else '--module'} needs --documents", advice="add it")
    if documents is None and fields is not None and key is None:
        raise InvalidRequest("--fields needs --documents or --key", advice="add one of them")
    if is_raw and module is not None:
        raise InvalidRequest("--raw and --module exclude each other", advice="give one of them")


def _import_collection(file: InputFile, typing: Typing, target: "Target", *, as_json: bool, dry_run: bool) -> None:
    from zkv.files.model_fit import ModelFit

    empty = ("", *typing.nulls) if file.has_columns else None if file.form is FileFormat.jsonl else ()
    fit = ModelFit(target.outlines, empty, has_code=target.has_code)
    typing = typing._replace(known=fit.column_types(file.reading.key), keeps_digits=fit.needs_digits)
    try:
        with (
            file.opened() as source,
            file.documents(source, typing) as lines,
            progress("documents imported", source, file.size if file.form is FileFormat.jsonl else None) as report,
        ):
            checked = target.check(with_all_digits(map(fit.fitted, lines) if target.outlines else lines))
            import_documents(counted(checked, report), target, as_json=as_json, dry_run=dry_run)
    finally:
        for remark in fit.remarks():
            note(f"zkv: {remark}")


def _import_file(
    file: InputFile,
    table: str,
    address: str,
    timeout: float,
    *,
    as_json: bool,
    dry_run: bool,
) -> None:
    if dry_run:
        _show_first_rows(file, as_json=as_json)
        return
    with file.opened() as source, CallbackClient(address, timeout_s=timeout) as driver:
        driver.ready()
        interruption = InterruptFlag()
        loader = Loader(driver, table, lambda: interruption.is_set)
        with interruption, progress("rows imported", source, file.size) as report:
            lines = file.lines(source, lambda: polled(source, driver, loader.send, loader.stops))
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


def _show_first_rows(file: InputFile, *, as_json: bool) -> None:
    """Print the first rows of a file for a dry run, in the form of `zkv scan`.

    A very large value is shown as a placeholder. Invalid lines among the rows go to stderr, and make the exit code 1.
    """
    write = write_row(Format.jsonl) if as_json else write_tsv
    with file.opened() as source:
        lines = list(islice(file.lines(source, lambda: source), _DRY_RUN_ROWS))
    output = data_output()
    output.writelines(write(line.key, line.value) for line in lines if not line.fault)
    output.flush()
    faults = [line for line in lines if line.fault]
    for line in faults:
        note(f"line {line.number}: {line.fault}")
    if faults:
        raise typer.Exit(o.FAILED)


def _refused(refusal: InvalidRequest, stored: int) -> typer.Exit:
    """Print why the file cannot be read further and how many rows were written, and return the Exit to raise."""
    written = f"{stored:,} rows before it were written" if stored else "nothing was written"
    note(f"zkv: {refusal.what}; {written}; {refusal.advice}")
    return typer.Exit(o.USAGE)


def _report(loader: Loader, *, as_json: bool) -> None:
    errors, repeated = sorted(loader.errors), loader.repeated
    if repeated.failure:
        note(f"zkv: not all repeated keys were counted, because a temporary file failed: {repeated.failure}")
    if loader.expired:
        note(f"zkv: {loader.expired:,} rows have expired since their export, and are left out")
    if as_json:
        lines = [{"line": number, "why": reason} for number, reason in errors]
        print_json({"rows": loader.stored, "refused": loader.rejected, "lines": lines, "repeated": repeated.count})
    elif loader.refusal is None or loader.stored or loader.rejected:
        note(f"{loader.stored:,} rows imported, {loader.rejected:,} lines rejected")
        if repeated.first is not None:
            number, key = repeated.first
            note(
                f"{repeated.count:,} of these rows replaced an earlier row with the same key, so"
                f" {loader.stored - repeated.count:,} keys are stored; line {number} is the first,"
                f" with {key.decode(errors='backslashreplace')!r}"
            )
        for number, reason in errors[:_ERRORS_SHOWN]:
            note(f"line {number}: {reason}")
        if loader.rejected > _ERRORS_SHOWN:
            note(f"{loader.rejected - _ERRORS_SHOWN:,} more errors (use --json to list them)")
