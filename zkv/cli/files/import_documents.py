"""`zkv import --documents`: insert the documents of a file, and report the lines that were refused."""

from collections.abc import Callable, Iterable
from contextlib import suppress
from itertools import islice
from typing import TYPE_CHECKING, Annotated, Final

import typer

from zkv.cli import options as o
from zkv.cli.interrupts import InterruptFlag
from zkv.cli.render import data_output, note, print_json
from zkv.core.formats import apps, tenant_spellings, tenants
from zkv.errors import InvalidRequest, NoSuchTable, ZkvError
from zkv.files.documents import DocumentLine

if TYPE_CHECKING:  # bson is loaded at the first use
    from zkv.cli.files.import_models import Target
    from zkv.client.client import Client

_BATCH: Final = 1_000
_DRY_RUN_ROWS: Final = 10
_ERRORS_SHOWN: Final = 100
TenantOption = Annotated[
    str | None, typer.Option("--tenant", metavar="NAME", help="With --documents APP.COLLECTION: that of this tenant.")
]


def collection_of(documents: str, tenant: str | None, client: "Callable[[], Client]") -> tuple[str, str]:
    """Return the database and the collection that `--documents` and `--tenant` mean. Raises InvalidRequest."""

    def exists(app: str, name: str) -> bool:
        with suppress(NoSuchTable):
            return client().get(tenants.row_key(app, name), table=apps.TABLE) is not None
        return False

    found = tenant_spellings.split(documents, tenant)
    tenant_spellings.require_one_tenant(documents, exists)
    return found


def require_documents_for(tenant: str | None, documents: str | None) -> None:
    """Raise InvalidRequest for `--tenant` without `--documents`."""
    if tenant is not None and documents is None:
        raise InvalidRequest("--tenant needs --documents APP.COLLECTION", advice="plain tables belong to no tenant")


def import_documents(lines: Iterable[DocumentLine], target: "Target", *, as_json: bool, dry_run: bool) -> None:
    """Insert the documents in batches, and print how many are stored.

    Refused documents are reported with their line numbers. If a line was refused, or after Ctrl-C, this raises
    typer.Exit with an error code. With `dry_run`, it only prints the first documents.
    """
    if dry_run:
        _show(islice(lines, _DRY_RUN_ROWS))
        return
    from zkv.client.documents.blocking import new_store, run

    client, stored = target.client(), 0
    errors: list[tuple[int, str]] = []
    unread, store = iter(lines), new_store().keeping_timestamps()
    interruption = InterruptFlag()
    try:
        target.prepare()
        with interruption:
            while not interruption.is_set and (batch := list(islice(unread, _BATCH))):
                errors += [(line.number, line.fault) for line in batch if line.fault]
                valid = [line for line in batch if not line.fault]
                documents = [line.document for line in valid]
                answer = run(client.ask, store.insert(target.namespace, documents, ordered=False))
                stored += answer["n"]
                errors += [(valid[one["index"]].number, one["errmsg"]) for one in answer.get("writeErrors", ())]
    except ZkvError:
        if stored:
            _report(stored, sorted(errors), as_json=as_json)
        raise
    _report(stored, sorted(errors), as_json=as_json)
    if interruption.is_set:
        raise typer.Exit(o.INTERRUPTED)
    if errors:
        raise typer.Exit(o.FAILED)


def _show(lines: Iterable[DocumentLine]) -> None:
    """Print the documents as Extended JSON for a dry run. Invalid lines go to stderr, and make the exit code 1."""
    from zkv.files.extended_json import extended_json

    output, has_fault = data_output(), False
    for line in lines:
        if line.fault:
            has_fault = True
            note(f"line {line.number}: {line.fault}")
        else:
            output.write(extended_json(line.document).encode() + b"\n")
    output.flush()
    if has_fault:
        raise typer.Exit(o.FAILED)


def _report(stored: int, errors: list[tuple[int, str]], *, as_json: bool) -> None:
    if as_json:
        lines = [{"line": number, "why": reason} for number, reason in errors]
        print_json({"rows": stored, "refused": len(errors), "lines": lines})
        return
    note(f"{stored:,} documents imported, {len(errors):,} lines rejected")
    for number, reason in errors[:_ERRORS_SHOWN]:
        note(f"line {number}: {reason}")
    if len(errors) > _ERRORS_SHOWN:
        note(f"{len(errors) - _ERRORS_SHOWN:,} more errors (use --json to list them)")
