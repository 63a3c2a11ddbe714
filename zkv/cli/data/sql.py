"""`zkv sql`: run one report on a snapshot, and print it or write it to a file.

The command imports DuckDB late, because its help must work without it.
"""

from collections.abc import Callable, Sequence
from contextlib import suppress
from enum import StrEnum
from functools import partial
from pathlib import Path
from typing import Annotated, BinaryIO, Final

import typer

from zkv.cli import options as o
from zkv.cli.data.app_modules import ModuleArgument, app_of_module
from zkv.cli.data.migrate import CollectionProgress
from zkv.cli.render import Number, show_table
from zkv.client.app import App
from zkv.client.documents.blocking import run
from zkv.client.reports import outputs
from zkv.client.reports.blocking import checked
from zkv.client.reports.requests import ReportRequest, Surroundings
from zkv.client.reports.results import Query
from zkv.core.client.steps import Steps
from zkv.documents.store.document_store import DocumentStore
from zkv.documents.store.following.batches import Batch, Scope
from zkv.documents.store.following.snapshot_source import SnapshotSource
from zkv.errors import InvalidRequest, ZkvError
from zkv.files.documents import table_lines
from zkv.files.formats import Format
from zkv.files.formula_guards import without_need_of_guards
from zkv.storage.whole_files import whole_file


class ReportFormat(StrEnum):
    """The formats of the file. `spreadsheet` is csv with the guards of `zkv export`."""

    csv = "csv"
    spreadsheet = "spreadsheet"
    jsonl = "jsonl"
    parquet = "parquet"


def _write_spreadsheet(file: BinaryIO, query: Query) -> None:
    file.writelines(table_lines(*outputs.cells(query), Format.spreadsheet))


def _write_for_any_reader(file: BinaryIO, query: Query) -> None:
    lines = table_lines(*outputs.cells(query), Format.spreadsheet)
    file.writelines(without_need_of_guards(lines, "--format spreadsheet"))


_BY_SUFFIX: Final = {".csv": _write_for_any_reader, ".jsonl": outputs.write_jsonl, ".parquet": outputs.write_parquet}
_WRITERS: Final = {
    ReportFormat.csv: outputs.write_csv,
    ReportFormat.spreadsheet: _write_spreadsheet,
    ReportFormat.jsonl: outputs.write_jsonl,
    ReportFormat.parquet: outputs.write_parquet,
}


def sql(
    context: typer.Context,
    module: ModuleArgument,
    query: Annotated[str, typer.Argument(metavar="QUERY", help="One SELECT in DuckDB's SQL.")],
    *,
    tenant: Annotated[str | None, typer.Option(metavar="NAME", help="Read the collections of this tenant.")] = None,
    all_tenants: Annotated[
        bool, typer.Option("--all-tenants", help="Read those of all tenants, with the column `tenant`.")
    ] = False,
    with_copies: Annotated[
        bool, typer.Option("--with-copies", help="With --all-tenants, include those restored under another name.")
    ] = False,
    out: Annotated[
        Path | None, typer.Option(metavar="FILE", dir_okay=False, help="Write a *.csv, *.jsonl or *.parquet file.")
    ] = None,
    form: Annotated[
        ReportFormat | None,
        typer.Option("--format", "-f", help="Format; default: by the file's name."),
    ] = None,
    address: o.AddressOption = o.ADDRESS,
    as_json: o.JsonOption = False,
) -> None:
    """Run a report in SQL on the collections of an app, and print it or write a file.

    Each collection that the module declares is a table, and its model gives the columns. The command reads one
    snapshot, and computes on this machine in bounded memory. An existing file is replaced only by a complete one. The
    command needs the extra `sql`.

    Example: zkv sql billing "SELECT tenant, sum(total) FROM invoices GROUP BY 1" --all-tenants
    Example (for other tools): zkv sql billing "SELECT * FROM invoices" --tenant acme --out invoices.parquet
    """
    if tenant is not None and all_tenants:
        raise InvalidRequest("--tenant excludes --all-tenants", advice="leave one of them out")
    if with_copies and not all_tenants:
        raise InvalidRequest("--with-copies needs --all-tenants", advice="add it, or name the copy with --tenant")
    if out is not None and as_json:
        raise InvalidRequest("--out excludes --json", advice="name the file *.jsonl")
    if out is None and form is not None:
        raise InvalidRequest("--format needs a file", advice="give --out FILE")
    if out is not None and form is None and out.suffix.lower() not in _BY_SUFFIX:
        advice = f"end it with one of {', '.join(_BY_SUFFIX)}, or give --format"
        raise InvalidRequest(f"the name {out} tells no format", advice=advice)
    with app_of_module(context, module, address) as app, app.tenant(tenant):
        report = _SnapshotReport(app, query, all_tenants=all_tenants, with_copies=with_copies)
        if out is not None:
            with whole_file(str(out)) as file:
                report.run(partial(_WRITERS[form] if form else _BY_SUFFIX[out.suffix.lower()], file), [file.name])
            return
        result = report.run(lambda query: list(outputs.json_lines(query)) if as_json else outputs.texts(query))
    if isinstance(result, outputs.Texts):
        show_table(result.columns, [list(map(_cell, row, result.are_numbers)) for row in result.rows])
    else:
        print(f"[{', '.join(result)}]")


def _cell(text: str | None, is_number: bool) -> str | None:
    return Number(text) if is_number and text is not None else text


class _SnapshotReport(ReportRequest):
    """A report with a copy of its own, which one snapshot fills."""

    def __init__(self, app: App, query: str, *, all_tenants: bool, with_copies: bool) -> None:
        super().__init__(
            app.name,
            app._connection,
            app._declared,
            query,
            (),
            None,
            all_tenants=all_tenants,
            with_copies=with_copies,
            timeout_s=None,
        )
        self._ask, self._checked, self._lines = app._connection.ask, checked(self), CollectionProgress()
        self._source: SnapshotSource | None = None

    def require_tenant(self, table: str) -> None:
        """Name the options of the command."""
        if self.tenant is None and not self.scope.all_tenants:
            what = f"the table {table} of app {self.scope.app} is per_tenant"
            raise InvalidRequest(what, advice="pass --tenant NAME or --all-tenants")

    def run[T](self, fetch: Callable[[Query], T], files: Sequence[str] = ()) -> T:
        """Return what `fetch` makes of the query. DuckDB can write only these files."""
        store, deadline = self.begin()
        try:
            return self._checked.run(Surroundings(store, deadline, self._load, self._open, files), fetch)
        finally:
            if self._source is not None:
                with suppress(ZkvError):  # the nodes also release an unused snapshot by themselves
                    run(self._ask, self._source.close())

    def _open(self, store: DocumentStore, scope: Scope) -> SnapshotSource:
        self._source = SnapshotSource(store, scope)
        return self._source

    def _load(self, steps: Steps[Batch]) -> Batch:
        batch = run(self._ask, steps)
        assert self._source is not None
        self._lines.show(self.scope.app, *self._source.progress)
        return batch
