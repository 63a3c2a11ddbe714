"""Creates, changes, drops and lists views."""

from collections.abc import Iterator, Mapping
from typing import Any, Final

from zkv.core.access.rules import Right
from zkv.core.formats import collection_ids
from zkv.core.shard.atomic_batch import PutWithTtl
from zkv.core.shard.commands import Delete, PutIf
from zkv.documents.aggregation.pipeline import compile_pipeline
from zkv.documents.errors import Code, DocumentError
from zkv.documents.store.catalogue.access_rights import ALL_RIGHTS
from zkv.documents.store.catalogue.catalogue import Catalogue, random_bytes, read_rows
from zkv.documents.store.catalogue.name_rules import check_name, check_new_name
from zkv.documents.store.catalogue.state import StoreState, attempts
from zkv.documents.store.catalogue.tenancy import joined_namespace, refuse_in_tenant
from zkv.documents.store.catalogue.view import VIEW_ON, IsView, View
from zkv.documents.store.changes import collection_event_notes
from zkv.documents.store.changes.descriptions import DROP
from zkv.documents.store.layout.bson_codec import Document
from zkv.documents.store.layout.buckets import bucket_prefixes
from zkv.documents.store.layout.collection import Collection, Namespace, encode_name_row
from zkv.documents.store.layout.keys import former_key, name_key
from zkv.documents.store.layout.requests import Steps
from zkv.documents.store.layout.retention_times import SESSION_TTL_MS
from zkv.documents.store.views.resolution import collation_of, find_view, require_collation, require_depth

DEFINITION: Final = (VIEW_ON, "pipeline")


def create_view(state: StoreState, namespace: Namespace, options: Mapping[str, Any]) -> Steps[None]:
    """Store a new view with the `viewOn`, `pipeline` and `collation` of `options`.

    Raises DocumentError if the name is taken, if the definition is invalid, and in a transaction.
    """
    check_new_name(namespace)
    refuse_in_tenant(namespace.database, "a view", "run its pipeline with `aggregate`")
    if state.transaction is not None:
        what = "Cannot create a view in a multi-document transaction"
        raise DocumentError(what, Code.OperationNotSupportedInTransaction)
    if VIEW_ON not in options:
        raise DocumentError("'pipeline' requires 'viewOn' to also be specified", Code.InvalidOptions)
    _refuse_others(options, "collation")
    collation = {"collation": options["collation"]} if options.get("collation") else {}
    view = View(namespace, {VIEW_ON: options[VIEW_ON], "pipeline": options.get("pipeline") or [], **collation})
    yield from _check(state, view)
    if not (yield from _store(state, view)):
        raise DocumentError(f"Collection {namespace} already exists.", Code.NamespaceExists)


def modify_view(state: StoreState, namespace: Namespace, command: Mapping[str, Any]) -> Steps[bool]:
    """Change the `viewOn` or the `pipeline` of a view. Returns False if no view has this name."""
    for _ in attempts():
        view = yield from find_view(state, namespace)
        if view is None:
            return False
        _refuse_others(command)
        view = view._replace(
            options={**view.options, **{name: command[name] for name in DEFINITION if name in command}}
        )
        yield from _check(state, view)
        if (yield from _store(state, view)):
            break
    return True


def drop_name(catalogue: Catalogue, namespace: Namespace) -> Steps[Collection | View | None]:
    """Drop the collection or view with this name, and return it, or None if the name was free."""
    while True:
        try:
            return (yield from catalogue.drop(namespace))
        except IsView as found:
            view = found.view
        if (yield from _drop(catalogue, view)):
            return view


def _drop(catalogue: Catalogue, view: View) -> Steps[bool]:
    """Drop the view as it was read, or return False if it was changed meanwhile.

    This also rewrites the name's row of former collections. Its new version shows a transaction that the name was in
    use in between. No other client writes that row while the view has the name.
    """
    catalogue.authority.require(Right.WRITE, view.namespace)
    key = former_key(*view.namespace)
    _, former = (yield from read_rows([key]))[key] or (0, b"")
    removal = Delete(name_key(*view.namespace), view.version)
    note = collection_event_notes.view_note(view.namespace, collection_event_notes.Note(DROP), catalogue.stamp())
    return (yield from catalogue.write([removal, PutWithTtl(key, former, SESSION_TTL_MS), note]))


def drop_views(catalogue: Catalogue, database: str) -> Steps[bool]:
    """Drop the views of a database, and return whether it had any."""
    views = yield from catalogue.all_views(database)
    for view in views:
        yield from _drop(catalogue, view)  # one that is defined again meanwhile stays
    return bool(views)


def described(view: View) -> Document:
    """The view as `listCollections` returns it."""
    return {
        "name": view.namespace.collection,
        "type": "view",
        "options": dict(view.options),
        "info": {"readOnly": True},
    }


def _refuse_others(options: Mapping[str, Any], *known: str) -> None:
    for name, value in options.items():
        if name not in (*DEFINITION, *known) and value:
            raise DocumentError(f"option not supported on a view: {name}", Code.InvalidOptions)


def _store(state: StoreState, view: View) -> Steps[bool]:
    """Write the view's row in the catalogue, or return False if the row has changed since `view.version`.

    The row has the same form as that of a collection, so that every client can list it.
    """
    state.catalogue.authority.require(Right.WRITE, view.namespace)
    uuid = random_bytes(state.environment(), 16)
    unused_id = collection_ids.new_id(view.namespace.database, uuid)
    row = Collection(view.namespace, unused_id, uuid, view.options, bucket_prefixes(unused_id, is_sharded=False))
    state.catalogue.forget(view.namespace)
    created = collection_event_notes.described(collection_event_notes.CREATE, view.options, nsType="view")
    done = collection_event_notes.described(collection_event_notes.MODIFY, view.options) if view.version else created
    note = collection_event_notes.view_note(view.namespace, done, state.catalogue.stamp())
    return state.catalogue.write([PutIf(name_key(*view.namespace), encode_name_row(row), view.version), note])


def _check(state: StoreState, view: View) -> Steps[None]:
    """Raise unless the definition is valid, and the operation may read all that the view reads."""
    if not view.options[VIEW_ON]:
        raise DocumentError("'viewOn' cannot be empty", Code.BadValue)
    collation_of(view)
    authority = state.catalogue.authority
    for namespace in _reads(view):
        check_name(namespace)
        authority.require_only(Right.READ, namespace)
    state = state._replace(catalogue=state.catalogue.acting_for(ALL_RIGHTS))
    level, depth = [view], 0
    while level:
        depth += 1
        require_depth(depth)
        names = dict.fromkeys(namespace for one in level for namespace in _reads(one))
        if view.namespace in names:
            raise DocumentError(f"View cycle detected: {view.namespace} would read itself", Code.GraphContainsCycle)
        level = []
        for namespace in names:
            if (inner := (yield from find_view(state, namespace))) is not None:
                require_collation(inner, collation_of(view))
                level.append(inner)


def _reads(view: View) -> Iterator[Namespace]:
    """Yield the names that the view reads: its source, and those in stages such as `$lookup`.

    Raises DocumentError for a pipeline that is invalid or not allowed in a view.
    """
    pipeline = compile_pipeline(view.options["pipeline"])
    if pipeline.output is not None or pipeline.source is not None or any("$documents" in one for one in view.stages):
        what = "a view definition cannot have a stage that writes, or one that takes the place of its collection"
        raise DocumentError(what, Code.OptionNotSupportedOnView)
    yield view.source
    yield from (joined_namespace(view.namespace.database, name) for name in pipeline.foreign)
