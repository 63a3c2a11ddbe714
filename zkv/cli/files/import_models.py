"""Finds what checks the documents of an import: the models of `--module`, or else the outlines in the cluster."""

import sys
from collections.abc import Callable, Iterable, Iterator
from contextlib import ExitStack, contextmanager, redirect_stdout
from functools import cache, partial
from typing import Any, Final, NamedTuple

import typer

from zkv.cli import options as o
from zkv.cli.files.import_documents import collection_of
from zkv.cli.render import note
from zkv.client.arguments import deadline_after
from zkv.client.client import Client
from zkv.client.documents.blocking import new_store, run
from zkv.core.formats import tenants
from zkv.documents.store.catalogue.outlines import Outline
from zkv.documents.store.index_builds.templates import read_outlines
from zkv.documents.store.layout.collection import Namespace
from zkv.errors import InvalidRequest, Timeout, Unavailable
from zkv.files.documents import DocumentLine

_Check = Callable[[Iterable[DocumentLine]], Iterable[DocumentLine]]
_STRAY_ID: Final = (
    "it has `id`, and the cluster knows no model that says what that is; if it is the key, use --key id or --module;"
    " if it is an ordinary field, use --raw"
)


class Target(NamedTuple):
    """The collection of an import.

    `client` connects at its first call. `check` gets the lines that fit the `outlines`, and `prepare` runs before the
    first write. `has_code` says that the models themselves check the lines.
    """

    client: Callable[[], Client]
    namespace: Namespace
    outlines: tuple[Outline, ...] = ()
    check: _Check = iter
    prepare: Callable[[], None] = lambda: None
    has_code: bool = False


@contextmanager
def target_in_cluster(
    documents: str, tenant: str | None, address: str, timeout_s: float, *, is_raw: bool, is_dry_run: bool
) -> Iterator[Target]:
    """Provide the collection with what the cluster knows of its models. Raises InvalidRequest if that is too little."""
    with ExitStack() as stack:
        client = cache(lambda: stack.enter_context(o.connected(address, timeout_s)))
        target = Target(client, Namespace(*collection_of(documents, tenant, client)))
        try:
            target = target if is_raw else _with_outlines(target)
        except Unavailable, Timeout:
            if is_dry_run:
                note("zkv: a dry run reads the collection's model from the cluster; with --raw, it needs no cluster")
            raise
        yield target


@contextmanager
def target_in_module(
    context: typer.Context, module: str, documents: str, tenant: str | None, address: str, timeout_s: float
) -> Iterator[Target]:
    """Provide the collection with the models that a module declares for it. Raises InvalidRequest."""
    from zkv.cli.data.app_modules import app_of_module
    from zkv.client.models.blocking import TypedCollection
    from zkv.client.models.per_tenant import PerTenantTypedCollection
    from zkv.files.model_code import validated

    output = sys.stdout
    with app_of_module(context, module, address) as app, redirect_stdout(output):
        app.client._timeout_ms = deadline_after(timeout_s, 0)
        namespace = Namespace(*collection_of(documents, tenant, lambda: app.client))
        name, owner = namespace.collection, tenants.tenant_of(namespace.database)
        declared = app._declared.collections().get(name)
        if tenants.app_of_database(namespace.database) != app.name or declared is None or not declared.models:
            what = f"{module} declares no model for {documents}"
            raise InvalidRequest(what, advice=f"give --documents {app.name}.COLLECTION with one that has a model")
        if declared.per_tenant != (owner is not None):
            what, advice = ("per_tenant", "give") if declared.per_tenant else ("shared", "leave out")
            raise InvalidRequest(f"the collection {name} is {what}", advice=f"{advice} --tenant NAME")
        handle: Any = PerTenantTypedCollection if declared.per_tenant else TypedCollection
        scope = app.collection(name, per_tenant=declared.per_tenant)._scope

        def create_indexes() -> None:
            for one in declared.models:
                handle(scope, one).ensure_indexes()

        outlines = tuple(one.records.outline for one in declared.models)
        check = partial(map, partial(validated, [one.mapping for one in declared.models]))
        with app.tenant(None if owner is None else owner[1]):
            yield Target(lambda: app.client, namespace, outlines, check, create_indexes, has_code=True)


def _with_outlines(target: Target) -> Target:
    outlines = run(target.client().ask, read_outlines(new_store()._state, target.namespace))
    if checking := [one.name for one in outlines if one.has_checks]:
        what = f"the model {checking[0]} of this collection has validators or constraints, which only its code can run"
        raise InvalidRequest(what, advice="name the app's module with --module, or store unchecked data with --raw")
    return (
        target._replace(outlines=outlines) if outlines else target._replace(check=partial(_without_stray_ids, target))
    )


def _without_stray_ids(target: Target, lines: Iterable[DocumentLine]) -> Iterator[DocumentLine]:
    """Reject each `id` that can be the key of a model which the cluster does not know. No model stores that field."""

    @cache
    def is_ordinary() -> bool:
        database, collection = target.namespace
        return "id" in (target.client().documents(database)[collection].find_one({}, {"id": 1}) or {})

    for line in lines:
        is_stray = "id" in line.document and "_id" not in line.document and not line.fault and not is_ordinary()
        yield DocumentLine(line.number, {}, _STRAY_ID) if is_stray else line
