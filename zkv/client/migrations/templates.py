"""Stores the declarations of an app for drivers and imports, which lack its code: see `catalogue.templates`."""

from contextlib import suppress

from zkv.client.migrations.declarations import Declarations, DeclaredCollection
from zkv.client.models.index_upkeep import CANNOT_BUILD
from zkv.core.client.steps import Steps
from zkv.documents.errors import DocumentError
from zkv.documents.store.document_store import DocumentStore
from zkv.documents.store.index_builds.templates import Wanted, add_to_template, replace_template
from zkv.documents.store.layout.collection import Namespace
from zkv.errors import CodecError, InvalidRequest


def store_template(store: DocumentStore, name: Namespace, declared: DeclaredCollection, *, prune: bool) -> Steps[None]:
    """Replace the template of a name. Another program can have declared what a plain handle of dicts leaves open."""
    with suppress(CodecError, DocumentError, InvalidRequest):  # the collections report invalid declarations
        if declared.declares_indexes or prune:
            yield from replace_template(store._state, name, _wanted(declared), prune=prune)


def offer_templates(store: DocumentStore, app: str, declarations: Declarations) -> Steps[None]:
    """Add what the templates lack before a tenant is created, since a driver can write first."""
    for name, declared in declarations.collections().items():
        with suppress(InvalidRequest, NameError, *CANNOT_BUILD):  # the first write reports it
            if declared.per_tenant:
                yield from add_to_template(store._state, Namespace(app, name), _wanted(declared))


def _wanted(declared: DeclaredCollection) -> Wanted:
    outlines = tuple(dict.fromkeys([one.records.outline for one in declared.models]))
    if not declared.per_tenant:
        return Wanted(outlines=outlines)
    return Wanted(
        declared.specs, frozenset([record for one in declared.models for record in one.records.own]), outlines
    )
