"""Stores the results of a pipeline: `$out` and `$merge`.

`$out` fills a temporary collection, and one commit then gives it the name of the target. If its lease expires before
that, any client drops it, and no insert creates it again. So the target gets all results or none. `$merge` writes each
result on its own.
"""

import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from functools import partial
from typing import Any, Final, NamedTuple

from zkv.core.access.rules import Right
from zkv.core.shard.commands import Put
from zkv.documents.aggregation.output import Output
from zkv.documents.aggregation.stage import Batch
from zkv.documents.collation import Collation, effective
from zkv.documents.environment import Environment
from zkv.documents.errors import FAILURES, Code, DocumentError, after_writes
from zkv.documents.meter import ordered
from zkv.documents.store.capped.options import cap_of
from zkv.documents.store.catalogue.access_rights import StandIn
from zkv.documents.store.catalogue.catalogue import Catalogue, check, random_bytes
from zkv.documents.store.catalogue.garbage import delete_some
from zkv.documents.store.catalogue.leases import Lease
from zkv.documents.store.catalogue.name_rules import TEMPORARY, is_temporary
from zkv.documents.store.catalogue.state import StoreState
from zkv.documents.store.index_builds.declarations import records_of
from zkv.documents.store.layout import limits
from zkv.documents.store.layout.bson_codec import Document
from zkv.documents.store.layout.collection import Collection, Namespace
from zkv.documents.store.layout.exact_bson import as_decoded
from zkv.documents.store.layout.parallel import each
from zkv.documents.store.layout.requests import Steps, written
from zkv.documents.store.layout.retryable_writes import Answer
from zkv.documents.store.reading.query_execution import Query
from zkv.documents.store.spreading.cut_requests import spread_at_once
from zkv.documents.store.writing.insert import insert
from zkv.documents.store.writing.update_and_upsert_effects import Effect, Modification
from zkv.documents.store.writing.update_delete_one import modify
from zkv.documents.updates.modifiers import Modifier
from zkv.documents.updates.paths import order_of_fields
from zkv.documents.updates.update import Targets
from zkv.documents.values import lookup, sort_key
from zkv.errors import ZkvError

_NO_UNIQUE_INDEX: Final = 51183
# An old temporary collection has no lease. Its name has an ObjectId, which begins with the time.
_UNLEASED_NAME: Final = re.compile(r"tmp\.agg_out\.([0-9a-f]{8})[0-9a-f]{16}")
# Dropping a temporary collection without a lease is safe: each process that can join the cluster holds one.
_UNLEASED_S: Final = 86_400


def replace_collection(state: StoreState, target: Namespace, results: Iterator[Document]) -> Steps[None]:
    """Run `$out`: atomically replace the target by a collection with the results and the same options and indexes.

    An absent target is created. Raises DocumentError if the target is capped, or if a result cannot be inserted. The
    target then stays as it was.
    """
    state.catalogue.authority.require(Right.WRITE, target)
    before = yield from state.catalogue.current(target)
    if before is not None and cap_of(before) is not None:
        raise DocumentError(f"namespace '{target}' is capped so it can't be used for $out", 17152)
    batch = _take(results, None)  # most stages do their work before the first result
    new = Namespace(target.database, TEMPORARY + random_bytes(state.environment(), 12).hex())
    state = state._replace(catalogue=state.catalogue.acting_for(StandIn(state.catalogue.authority, new, target)))
    lease = Lease(state, new.collection.encode())
    yield from lease.renew()
    yield from state.catalogue.create_temporary(new, before or target)
    catalogue = state.catalogue.requiring(new, _require_temporary).requiring(target, partial(_require_like, before))
    try:
        if before is not None:
            yield from _copy_records(catalogue, before, new)
        while batch:
            yield from lease.renew()
            _, errors = yield from insert(state._replace(catalogue=catalogue), new, batch, ordered=True, retry=None)
            if errors:
                raise errors[min(errors)]
            yield from lease.renew()
            batch = _take(results, lease)
        replaced = yield from catalogue.rename(new, target, replaces=True)
    except DocumentError:
        with suppress(ZkvError):  # without the lease, another client does it
            yield from _drop(state, new)
        yield from lease.release()
        raise
    state.catalogue.forget(target)
    yield from lease.release()
    if before is not None and before.shard_key is not None:
        yield from _spread(state, target)
    yield from delete_some(state, [replaced.id] if replaced is not None else [])


def drop_abandoned_outputs(state: StoreState, names: Steps[list[Collection]]) -> Steps[None]:
    """Among `names`, drop the temporary collections of `$out` and of restores whose lease has expired.

    One that never had a lease is dropped when it is a day old.
    """
    yield from each([drop_abandoned(state, one.namespace) for one in (yield from names)])


def merge(state: StoreState, target: Namespace, output: Output, results: Iterator[Document]) -> Steps[None]:
    """Run `$merge`: write each result into the target's document that has the same values in the fields `on`.

    `whenMatched` and `whenNotMatched` decide what is stored. Each result is a write of its own, so an error leaves the
    earlier ones in place.
    """
    pattern: Mapping[str, Any] = {"_id": 1}
    if output.on != ("_id",):
        unique = partial(_unique_pattern, output.on, effective(state.collation, None))
        state = state._replace(catalogue=state.catalogue.requiring(target, unique), rows=state.rows._replace(queues={}))
        pattern = unique((yield from state.catalogue.current(target)))
    has_written = False
    try:
        while batch := _take(results, None):
            for result in batch:
                has_written |= (yield from _merge_one(state, target, _MergedResult(output, result, pattern)))["n"] > 0
    except FAILURES as error:
        after_writes(error, has_written)
        raise


def _copy_records(catalogue: Catalogue, target: Collection, temporary: Namespace) -> Steps[None]:
    """Give the temporary collection the target's records of declared indexes."""
    records = yield from records_of(target)
    while records and (new := (yield from catalogue.current(temporary))) is not None:
        puts = [Put(new.prefixes[0] + key, value) for key, value in records.items()]
        if (yield from written([check(new, 0), *puts])).failed is None:
            return


def _spread(state: StoreState, target: Namespace) -> Steps[None]:
    with suppress(ZkvError):  # the command has succeeded
        collection = yield from state.catalogue.current(target)
        if collection is not None and collection.is_sharded:
            yield from spread_at_once(collection)


def _take(results: Iterator[Document], lease: Lease | None) -> list[Document]:
    """Take the next batch of results. The batch ends early if the lease is due for renewal."""
    return Batch(results, limits.PAGE_ROWS, lambda: lease is not None and lease.is_due)


def _require_temporary(collection: Collection | None) -> None:
    if collection is None:
        what = "the temporary collection of $out was dropped, because this process was silent for too long or by a user"
        raise DocumentError(f"{what}; repeat the command", Code.CommandFailed)


def _require_like(before: Collection | None, target: Collection | None) -> None:
    """Raise DocumentError if the target's options or indexes have changed, since `$out` would undo that change."""
    if _definition(before) != _definition(target):
        what = "the options or indexes of the target of $out changed during processing; repeat the command"
        raise DocumentError(what, Code.CommandFailed)


def _definition(collection: Collection | None) -> tuple[object, ...]:
    if collection is None:
        return {}, None, []
    indexes = [(index.name, index.fields, index.options) for index in collection.ready_indexes]
    return collection.options, collection.shard_key, indexes


def drop_abandoned(state: StoreState, namespace: Namespace) -> Steps[None]:
    """Drop this collection if it is a temporary one whose client has stopped."""
    if is_temporary(namespace):
        is_abandoned = not (yield from Lease(state, namespace.collection.encode()).is_held())
    else:
        unleased = _UNLEASED_NAME.fullmatch(namespace.collection)
        is_abandoned = unleased is not None and state.environment().now_ms / 1_000 > int(unleased[1], 16) + _UNLEASED_S
    if is_abandoned:
        yield from _drop(state, namespace)


def _drop(state: StoreState, namespace: Namespace) -> Steps[None]:
    dropped = yield from state.catalogue.drop(namespace)
    yield from delete_some(state, [dropped.id] if dropped is not None else [])


def _unique_pattern(paths: Sequence[str], collation: Collation | None, collection: Collection | None) -> Document:
    """Find the key pattern of a unique index on exactly these paths, which `$merge` needs. Raises DocumentError.

    Without a `collation`, any such index serves: values that are unique in a collation are also unique as bytes.
    """
    indexes = collection.ready_indexes if collection is not None else []
    indexes = [index for index in indexes if collation in (None, index.declared_collation)]
    for index in indexes:
        if index.is_unique and {path for path, _ in index.fields} == set(paths):
            return dict(index.key_pattern)
    raise DocumentError("Cannot find index to verify that join fields will be unique", _NO_UNIQUE_INDEX)


def _merge_one(state: StoreState, target: Namespace, merged: "_MergedResult") -> Steps[Answer]:
    output, result = merged.output, merged.result
    if "_id" in output.on and "_id" not in result:
        result["_id"] = state.environment().new_object_id()
    query = Query(_values_at(result, output.on))
    is_upsert = output.when_not_matched != "discard"
    return modify(state, target, Modification(query, merged, _changed, is_upsert), None)


def _values_at(result: Document, paths: Iterable[str]) -> Document:
    return as_decoded({path: (lookup(result, path) or [None])[0] for path in paths})


class _MergedResult(NamedTuple):
    """The `Updating` that merges one result into the stored document.

    `pattern` is the key of the unique index on the fields `on`, for the error of a duplicate.
    """

    output: Output
    result: Document
    pattern: Mapping[str, Any]

    @property
    def is_replacement(self) -> bool:
        """Whether the result replaces the whole matching document."""
        return self.output.when_matched == "replace"

    def apply(
        self, document: Document, environment: Environment, *, position: int | None = None, is_insert: bool = False
    ) -> Document:
        """Return the document to store, as the options `whenMatched` and `whenNotMatched` decide."""
        try:
            merged = self.output.result_for(None if is_insert else document, self.result, environment)
        except DocumentError as error:
            if error.code == Code.DuplicateKey:
                error.details = {"keyPattern": self.pattern, "keyValue": _values_at(self.result, self.pattern)}
            raise
        if merged is None or is_insert:
            return document if merged is None else merged
        merged = {"_id": document["_id"], **merged}
        if sort_key(merged["_id"]) != sort_key(document["_id"]):
            what = "$merge would change the immutable field '_id' of the matching document; remove it from the results"
            raise DocumentError(what, Code.ImmutableField)
        return merged

    def targets(self, document: Document, position: int | None) -> Targets | None:
        """If `whenMatched` is `merge`, return the result's fields as the paths for the change event, and else None."""
        if self.output.when_matched != "merge":
            return None
        return Targets(dict.fromkeys(ordered(self.result, order_of_fields), Modifier(lambda value, *_: value)))


def _changed(effect: Effect) -> Answer:
    return {"n": int(effect.is_changed)}
