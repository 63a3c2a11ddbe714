"""`zkv export`: write the rows of a table, the documents of a collection, or the keys of Redis to a file."""

from collections.abc import Callable, Iterable, Iterator
from contextlib import closing, suppress
from functools import partial
from typing import Annotated, BinaryIO, NamedTuple

import typer

import zkv
from zkv import limits
from zkv.cli import options as o
from zkv.cli.file_progress import counted, progress, writing, writing_with_seeks
from zkv.cli.files.file_kinds import FileFormat, format_to_write
from zkv.cli.files.import_documents import TenantOption, collection_of, require_documents_for
from zkv.cli.files.import_rows import TIMEOUT_S
from zkv.cli.render import note
from zkv.client import runners
from zkv.client.future import ResultFuture
from zkv.client.queues.blocking import surroundings
from zkv.core.apps.tasks.cluster_time import ClusterTime
from zkv.core.client.request import READ, WITH_TTL, KeyRequest
from zkv.core.client.scan import Scan, ScanPage
from zkv.core.formats import apps, tenants, upkeep
from zkv.core.formats.queues import LEASE
from zkv.core.shard.commands import OPERATION_BYTES
from zkv.core.shard.key_layout import unpack_row_with_ttl
from zkv.core.shard.large_values.messages import LargeValue, StoredValue
from zkv.core.shard.large_values.rows import value_of
from zkv.errors import ConditionFailed, InvalidRequest
from zkv.files.documents import TEXT, Document, Table, document_table, write_documents
from zkv.files.formats import Format, write_long_row, write_row
from zkv.files.formula_guards import BYTE_ORDER_MARK, without_need_of_guards
from zkv.files.json_file import write_jsonl, write_long_jsonl
from zkv.net.machine import now_ms

_BATCH = 1_000


class _Row(NamedTuple):
    key: bytes
    value: StoredValue
    expires_ms: int | None = None


def export_rows(
    path: Annotated[str, typer.Argument(metavar="[FILE]", help="Output file; default: stdout (`-`).")] = "-",
    form: Annotated[
        FileFormat | None,
        typer.Option(
            "--format",
            "-f",
            help="Format; default: by the ending of the name, or without one tsv, jsonl for documents.",
        ),
    ] = None,
    prefix: Annotated[str | None, typer.Option(help="Export only keys with this prefix.", metavar="TEXT")] = None,
    table: o.TableOption = o.TABLE,
    documents: Annotated[
        str | None, typer.Option(help="Export the documents of this collection.", metavar="DATABASE.COLLECTION")
    ] = None,
    address: o.AddressOption = o.ADDRESS,
    timeout: o.TimeoutOption = TIMEOUT_S,
    tenant: TenantOption = None,
    without_ttls: Annotated[
        bool, typer.Option("--without-ttls", help="Export rows with a TTL as permanent ones. Only jsonl can keep TTLs.")
    ] = False,
) -> None:
    """Write the rows of a table, or the documents of a collection, to a file or stdout.

    Hash tables have no defined order. An existing file is replaced only after a complete export.

    A file named *.csv needs --format csv or --format spreadsheet if a spreadsheet would convert or run a cell.

    The format rdb has all Redis databases and functions. Redis 7.2 or later and Valkey load it. If a key needs a
    later server, as a hash with a TTL of a field does, the command names the key and the servers.

    Example: zkv export --table names | sort > names.tsv
    Example (documents): zkv export people.jsonl --documents shop.people
    Example (for a spreadsheet): zkv export people.xlsx --documents shop.people
    Example (for other tools): zkv export people.parquet --documents shop.people
    Example (for Redis): zkv export dump.rdb
    """
    require_documents_for(tenant, documents)
    chosen = format_to_write(path, form, has_documents=documents is not None)
    if without_ttls and (chosen is FileFormat.rdb or documents is not None):
        raise InvalidRequest("--without-ttls applies to the rows of a table", advice="leave it out")
    if chosen is FileFormat.rdb:
        if (prefix, table, documents) != (None, o.TABLE, None):
            raise InvalidRequest("an RDB file excludes --table, --prefix and --documents", advice="leave them out")
        _export_rdb(path, address, timeout)
        return
    output = _Output(path, chosen, is_for_any_reader=form is None and chosen is FileFormat.csv)
    if documents is not None:
        if (prefix, table) != (None, o.TABLE):
            raise InvalidRequest("--documents excludes --table and --prefix", advice="leave them out")
        _export_documents(output, documents, tenant, address, timeout)
        return
    key_prefix = None if prefix is None else o.argument_bytes(prefix)
    with o.connected(address, timeout) as client:
        found = _rows(client, table, key_prefix, with_ttls=not without_ttls)
        with writing(path) as target, progress("rows exported", None, None) as report:
            rows = counted(found if chosen is FileFormat.jsonl else map(_permanent, found), report)
            if (text := output.text_format) is None:
                output.write_table(
                    target, Table({"key": TEXT, "value": TEXT}, lambda: map(_cells, rows)), has_pairs=True
                )
            else:
                target.write(BYTE_ORDER_MARK if text is Format.spreadsheet else b"")
                output.write_lines(target, _lines(client, table, text, rows))
            target.flush()


class _Output(NamedTuple):
    """The file of an export. `is_for_any_reader` says that only its name makes it csv."""

    path: str
    form: FileFormat
    is_for_any_reader: bool

    @property
    def text_format(self) -> Format | None:
        """The format of the lines, or None for a file with typed cells."""
        if self.form in (FileFormat.xlsx, FileFormat.parquet):
            return None
        return Format.spreadsheet if self.is_for_any_reader else Format(self.form)

    def write_documents(self, target: BinaryIO, documents: Iterable[Document], tell: Callable[[str], None]) -> None:
        if self.text_format is not None:
            self.write_lines(target, write_documents(documents, self.text_format, tell))
            return
        with document_table(documents, tell, is_exact=self.form is FileFormat.parquet) as table:
            self.write_table(target, table)

    def write_lines(self, target: BinaryIO, lines: Iterable[bytes]) -> None:
        if self.is_for_any_reader:
            lines = without_need_of_guards(lines, "an xlsx file or --format spreadsheet")
        target.writelines(lines)

    def write_table(self, target: BinaryIO, table: Table, *, has_pairs: bool = False) -> None:
        if self.form is FileFormat.xlsx:
            from zkv.files.workbooks.writing import write_workbook

            write_workbook(target, table, has_pairs=has_pairs)
        else:
            from zkv.files.parquet import write_parquet

            write_parquet(target, table)


def _export_documents(output: _Output, namespace: str, tenant: str | None, address: str, timeout_s: float) -> None:
    notes: list[str] = []
    with o.connected(address, timeout_s) as client:
        name, collection = collection_of(namespace, tenant, lambda: client)
        if collection not in client.documents(name).list_collection_names():
            raise InvalidRequest(f"there is no collection {namespace!r}", advice="check its name")
        with writing(output.path) as target, progress("documents exported", None, None) as report:
            output.write_documents(target, counted(_exact_documents(client, name, collection), report), notes.append)
            target.flush()
    for remark in notes:
        note(f"zkv: {remark}")


def _cells(row: _Row) -> list[tuple[str, str]]:
    """Return the cells of a key and its value. Raises InvalidRequest unless both are text."""
    with suppress(UnicodeDecodeError):
        if isinstance(row.value, bytes):
            return [(row.key.decode(), TEXT), (row.value.decode(), TEXT)]
    raise InvalidRequest(f"the row {row.key[:80]!r} is no text that fits into a cell", advice="use --format jsonl")


def _exact_documents(client: zkv.Client, database: str, collection: str) -> Iterator[Document]:
    """Yield the documents with the parts that `find` would convert, such as symbols."""
    from zkv.client.documents.blocking import new_store, run
    from zkv.documents.store.layout.collection import Namespace
    from zkv.documents.store.layout.exact_bson import exact_documents

    cursor = run(client.ask, new_store().find(Namespace(database, collection)))
    while not cursor.is_exhausted:
        yield from exact_documents(run(client.ask, cursor.next_batch(_BATCH)))


def _export_rdb(path: str, address: str, timeout_s: float) -> None:
    from zkv.gateway.redis.model.rdb.files import write_file
    from zkv.gateway.redis.model.rdb.packs import BORDER_LENGTHS
    from zkv.gateway.redis.model.rdb.values import BORDER_VERSION, FIELD_TTL_VERSION
    from zkv.moving.redis.comparison import shown
    from zkv.moving.redis.stored_keys import all_records
    from zkv.moving.redis.target import Target

    with (
        o.connected(address, timeout_s) as client,
        closing(Target(client, address, timeout_s)) as redis,
        closing(all_records(client)) as records,
        writing_with_seeks(path) as file,
        progress("keys exported", None, None) as report,
    ):
        first_keys = write_file(file, redis.libraries().values(), counted(records, report))
    if FIELD_TTL_VERSION in first_keys:
        key = shown(*first_keys[FIELD_TTL_VERSION])
        note(f"zkv: a hash field has a TTL, in {key}, so Valkey and Redis before 7.4 refuse the file")
    if BORDER_VERSION in first_keys:
        lengths = " or ".join([f"{one:,}" for one in sorted(BORDER_LENGTHS)])
        note(
            f"zkv: {shown(*first_keys[BORDER_VERSION])} is a stream with a field or value of {lengths} bytes, which no "
            "form brings to all servers. Redis before 8.8 refuses the file. Valkey refuses it without "
            "`rdb-version-check relaxed`; set that only on 9.1 or later, because earlier ones abort"
        )


def _rows(client: zkv.Client, table: str, prefix: bytes | None, *, with_ttls: bool) -> Iterator[_Row]:
    """Yield the rows of a table. The nodes read the next page while the caller writes the current one."""
    scan, time = Scan(table, prefix=prefix, headers=True), ClusterTime(surroundings())

    def expiry_ms(asked_ms: int, ttl_ms: int) -> int:
        """A TTL counts from before the request, so that no row gets a later time than it has."""
        return (time.known_ms() or runners.run(client.ask, time.read_ms())) - now_ms() + asked_ms + ttl_ms

    def ask() -> tuple[int, ResultFuture[ScanPage]] | None:
        request = scan.next_request(wants_ttls=with_ttls)
        return None if request is None else (now_ms(), client.ask(request))

    pending = ask()
    while pending is not None:
        asked_ms, page = pending[0], pending[1].result()
        scan.add_page(page)
        pending = ask()
        found = [row for row in page.rows if table != apps.TABLE or not _is_transient(row[0])]
        if with_ttls and found and page.ttls_ms is None:
            yield from _read_again(client, table, [key for key, _, _ in found], expiry_ms)
            continue
        times = {key: expiry_ms(asked_ms, ttl_ms) for key, ttl_ms in (page.ttls_ms or {}).items()}
        yield from [_Row(key, value, times.get(key)) for key, _, value in found]


def _read_again(
    client: zkv.Client, table: str, keys: list[bytes], expiry_ms: Callable[[int, int], int]
) -> Iterator[_Row]:
    """Read the rows of a page with their TTLs, for a node without `features.UNCHANGED_FORWARDS`."""
    asked_ms = now_ms()
    request: KeyRequest[dict[bytes, bytes | None]]
    request = KeyRequest(
        READ,
        table,
        WITH_TTL,
        tuple(keys),
        lambda raws, _: list(raws),
        sum(map(len, keys)) + OPERATION_BYTES * len(keys),
        single=False,
    )
    request.keeps_headers = True
    stored = client.ask(request).result()
    for key in keys:
        if (raw := stored[key]) is not None:
            row, left_ms = unpack_row_with_ttl(raw)
            yield _Row(key, value_of(raw, row.value), None if left_ms is None else expiry_ms(asked_ms, left_ms))


def _permanent(row: _Row) -> _Row:
    if row.expires_ms is not None:
        what = f"the row {row.key.decode(errors='backslashreplace')!r} has a TTL, which this format cannot keep"
        raise InvalidRequest(what, advice="use --format jsonl, or --without-ttls to export the rows as permanent ones")
    return row


def _is_transient(key: bytes) -> bool:
    """Whether this is a cached result or a lease of an app. These are valid only in the cluster that has them."""
    kind, prefix = apps.kind_of(key), tenants.data_prefix_of(key)
    is_tenants_result = prefix != b"" and key.startswith(apps.RESULT, len(prefix))
    if kind == apps.RESULT or is_tenants_result or tenants.in_catalogue(key).startswith(upkeep.LEASE):
        return True
    return kind == apps.QUEUE and key.endswith(LEASE)


def _lines(client: zkv.Client, table: str, form: Format, rows: Iterable[_Row]) -> Iterator[bytes]:
    write = write_row(form)
    for key, value, expires_ms in rows:
        if not isinstance(value, LargeValue):
            yield write(key, value) if expires_ms is None else write_jsonl(key, value, expires_ms)
            continue
        try:  # the row may have been deleted since its page was read
            source = client.open(key, "rb", table=table)
        except ConditionFailed:  # there is no row
            continue
        with source:
            parts = iter(partial(source.read, limits.PIECE_BYTES), b"")
            yield from (
                write_long_row(form, key, parts) if expires_ms is None else write_long_jsonl(key, parts, expires_ms)
            )
