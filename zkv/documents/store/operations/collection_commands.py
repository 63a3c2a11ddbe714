"""Creates, drops, renames and lists collections and databases."""

from collections.abc import Mapping
from functools import partial
from typing import Any, Final

from zkv.core.access.rules import Right
from zkv.core.client.concurrent_steps import concurrently
from zkv.core.client.steps import Pause
from zkv.core.formats import apps, tenants
from zkv.core.formats.tenant_spellings import shown
from zkv.core.protocol.owners import OWNER_LEASE_END_MS
from zkv.documents.collation import parse_collation
from zkv.documents.errors import Code, DocumentError
from zkv.documents.store.capped.options import cap_changes, refuse_in_transaction, with_checked_cap
from zkv.documents.store.catalogue.catalogue import read_rows
from zkv.documents.store.catalogue.garbage import delete_some
from zkv.documents.store.catalogue.reads import listed_names
from zkv.documents.store.catalogue.state import StoreState, attempts
from zkv.documents.store.catalogue.tenancy import refuse_sharding
from zkv.documents.store.catalogue.validators import IMAGES, OPTIONS, check_options
from zkv.documents.store.catalogue.view import View
from zkv.documents.store.changes.collection_event_notes import modification_note
from zkv.documents.store.index_builds.templates import in_collation, require_declared_indexes
from zkv.documents.store.indexes.option_changes import modified_indexes
from zkv.documents.store.layout.bson_codec import Document
from zkv.documents.store.layout.collection import Collection, Namespace
from zkv.documents.store.layout.keys import name_key
from zkv.documents.store.layout.requests import Steps, unfinished
from zkv.documents.store.operations.upkeep_duties import apps_with_tenants
from zkv.documents.store.views import definitions as views

_UNSUPPORTED: Final = ("timeseries", "clusteredIndex", "encryptedFields")


def create_collection(
    state: StoreState, namespace: Namespace, options: Mapping[str, Any], *, is_sharded: bool
) -> Steps[None]:
    """Create a collection, or a view if the options define one.

    Raises DocumentError if the name is taken, or if an option is invalid or not supported.
    """
    if any(name in options for name in views.DEFINITION):
        return (yield from views.create_view(state, namespace, options))
    refused = [name for name in _UNSUPPORTED if options.get(name)]
    if refused:
        raise DocumentError(f"the option {refused[0]} is not supported", Code.InvalidOptions)
    check_options("create", options)
    if is_sharded:
        refuse_sharding(namespace.database)
    collation = parse_collation(options.get("collation"))
    if collation is not None:
        options = {**options, "collation": collation.document(options["collation"]["locale"])}
    options = with_checked_cap(options)
    if options.get("capped"):
        if is_sharded:
            raise DocumentError("can't shard a capped collection", Code.InvalidOptions)
        refuse_in_transaction(state)
    adapt = partial(in_collation, options)
    if not (yield from state.catalogue.create(namespace, options, is_sharded=is_sharded, adapt=adapt)):
        raise DocumentError(f"Collection {namespace} already exists.", Code.NamespaceExists)


def modify_collection(state: StoreState, namespace: Namespace, command: Mapping[str, Any]) -> Steps[Document]:
    """Run `collMod`: change a collection's validation, images or cap, an index, or the definition of a view.

    Returns the fields of MongoDB's reply. It also clears the record of failed index rebuilds, so they are tried again.
    """
    check_options("collMod", command)
    if (yield from views.modify_view(state, namespace, command)):
        return {}
    changes = {name: command[name] or None for name in OPTIONS if name in command}
    if changes.get(IMAGES) == {"enabled": False}:
        changes[IMAGES] = None
    for _ in attempts():
        collection = yield from state.catalogue.current(namespace)
        if collection is None:
            raise DocumentError("ns does not exist", Code.NamespaceNotFound)
        if any(name in command for name in views.DEFINITION):
            raise DocumentError("option only supported on a view: viewOn or pipeline", Code.InvalidOptions)
        indexes, reply = (
            modified_indexes(collection, command["index"]) if "index" in command else (collection.indexes, {})
        )
        note = modification_note(collection, command, indexes)
        indexes = [index._replace(failed_renewal=()) for index in indexes]  # housekeeping then tries again
        all_changes = changes | cap_changes(collection, command)
        if (yield from state.catalogue.change_options(collection, all_changes, indexes, note)):
            break
    return reply


def drop_collection(state: StoreState, namespace: Namespace) -> Steps[Document]:
    """Drop a collection or a view. Returns `ns`, with `nIndexesWas` for a collection, or {} if neither existed."""
    dropped = yield from views.drop_name(state.catalogue, namespace)
    if not isinstance(dropped, Collection):
        return {} if dropped is None else {"ns": str(namespace)}
    yield from delete_some(state, [dropped.id])
    return {"nIndexesWas": len(dropped.ready_indexes) + 1, "ns": str(namespace)}


def rename_collection(
    state: StoreState, source: Namespace, target: Namespace, *, replaces: bool, has_users: bool
) -> Steps[None]:
    """Rename a collection. With `replaces`, a collection that already has the target name is dropped."""
    yield from require_declared_indexes(state, source, target)
    replaced = yield from state.catalogue.rename(source, target, replaces=replaces)
    if source.database != target.database and has_users:
        yield from unfinished(_await_owner_leases(target), "the collection has its new name")
    yield from delete_some(state, [replaced.id] if replaced is not None else [])


def list_collections(state: StoreState, database: str, prefix: str) -> Steps[list[Document]]:
    """List a database's readable collections, then views, whose names begin with `prefix`, for `listCollections`."""
    collections = [
        {
            "name": one.namespace.collection,
            "type": "collection",
            "options": dict(one.options),
            "info": {"readOnly": False, "uuid": one.uuid_value},
            "idIndex": one.listed_id_index,
        }
        for one in (yield from state.catalogue.all_names(database, prefix))
    ]
    return [*collections, *map(views.described, (yield from state.catalogue.all_views(database, prefix)))]


def list_databases(state: StoreState, *, with_tenants: bool) -> Steps[list[str]]:
    """Return the sorted names of the databases that have a collection or a view that the user may read."""
    found: list[Collection | View] = [
        *(yield from state.catalogue.all_names()),
        *(yield from state.catalogue.all_views()),
    ]
    names = {one.namespace.database for one in found}
    authority = state.catalogue.authority
    for app in (yield from apps_with_tenants()) if with_tenants and authority.may_some(Right.READ) else ():
        if authority.may_some(Right.READ, app):
            prefixes = [tenants.catalogue_prefix(partition) + b"n" for partition in apps.partitions(app)]
            for listed in (yield from concurrently([listed_names(prefix) for prefix in prefixes])):
                names.update(
                    shown(one.namespace.database) for one in listed if authority.may(Right.READ, one.namespace)
                )
    return sorted(names)


def list_indexes(state: StoreState, namespace: Namespace) -> Steps[list[Document]]:
    """List the index of `_id` and the ready indexes. Raises DocumentError if the collection does not exist."""
    collection = yield from state.catalogue.current(namespace)
    if collection is None:
        raise DocumentError(f"ns does not exist: {namespace}", Code.NamespaceNotFound)
    return [collection.listed_id_index, *[index.listed for index in collection.ready_indexes]]


def _await_owner_leases(target: Namespace) -> Steps[None]:
    """Wait until no node knows the old database of a renamed collection (rule 79)."""
    yield from read_rows([name_key(*target)])  # it waits until the catalogue's shard has applied the rename
    yield Pause(OWNER_LEASE_END_MS / 1_000)
