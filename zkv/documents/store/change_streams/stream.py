"""Runs a change stream: returns the changes of a collection, a database or the cluster as MongoDB's events."""

from collections.abc import Callable, Mapping
from typing import Any, Final

from bson.binary import UUID_SUBTYPE, Binary
from bson.datetime_ms import DatetimeMS

from zkv.core.access.rules import Right
from zkv.core.client.changefeeds.changefeed import Change
from zkv.core.commit_times import wall_ms_at
from zkv.core.formats import tenants
from zkv.documents.aggregation.stage import Context
from zkv.documents.errors import Code, DocumentError
from zkv.documents.expressions import variables_of
from zkv.documents.meter import tick
from zkv.documents.store.catalogue.access_rights import ALL_DOCUMENTS
from zkv.documents.store.catalogue.catalogue import read_rows
from zkv.documents.store.catalogue.state import StoreState
from zkv.documents.store.change_streams.event_fields import (
    collection_fields,
    document_fields,
    name_fields,
    transaction_fields,
)
from zkv.documents.store.change_streams.last_names import LastNames, names_around
from zkv.documents.store.change_streams.opened_streams import store_opening
from zkv.documents.store.change_streams.options import FINAL, Scope, StreamOptions, history_lost
from zkv.documents.store.change_streams.ready_events import ReadyEvents
from zkv.documents.store.change_streams.resume_tokens import ResumeToken, collection_in, other_collection
from zkv.documents.store.change_streams.rights_after_rename import ProvenNames
from zkv.documents.store.change_streams.row_events import Event
from zkv.documents.store.change_streams.start import (
    after_own_commits,
    register_stream,
    start_at,
    start_now,
    unclear_name,
    wide_prefix,
)
from zkv.documents.store.change_streams.time_order import TimeOrder
from zkv.documents.store.change_streams.untimed.bucket_order import BucketOrder, can_merge
from zkv.documents.store.changes.cluster_time import reading_time, timestamp_of
from zkv.documents.store.changes.descriptions import DROP, DROP_DATABASE, RENAME, SHARD
from zkv.documents.store.changes.reused_names import successor_of
from zkv.documents.store.layout.bson_codec import Document
from zkv.documents.store.layout.collection import Collection, Namespace
from zkv.documents.store.layout.keys import (
    CATALOGUE_UUIDS,
    COLLECTION_ID_BYTES,
    RENAMED,
    ROOT,
    SLASH,
    collection_id_of,
    key_group_of,
)
from zkv.documents.store.layout.requests import Steps
from zkv.documents.store.operations.foreign_collections import Foreign
from zkv.documents.store.queries.cursors import BATCH_BYTES_MAX
from zkv.errors import AccessDeniedError, HistoryGone

_INVALIDATE: Final = "invalidate"
_WAIT_MS_MAX: Final = 5_000  # for one request, because `killOp` takes effect only between requests
_TENANT_CHECK_MS: Final = 10_000  # an idle stream notices the drop of a tenant without collections within this time


class ChangeStream:
    """The `Cursor` of one change stream. It ends only with an `invalidate` event, after a drop or a rename.

    Invariants:

    - Events come in the order of their times, and each comes once.
    - `resume_token` never passes an event that `next_batch` has not returned.
    - The event of a document is shown only if the user may read the name that its collection had at the change.

    `_reader` puts the events in order and passes them to `offer`. `_ready` has those that wait for the next batch.
    """

    def __init__(self, state: StoreState, options: StreamOptions, start: ResumeToken) -> None:
        self.resume_token = start  # where the stream continues after what was returned
        self.shows_notes = options.is_expanded
        self._state = state
        self._options = options
        self._collection = start.collection
        self._tenant = tenants.data_prefix_of(start.prefix)
        self._tenant_check_ms = state.environment().now_ms + _TENANT_CHECK_MS
        self._start_time = options.start if isinstance(options.start, int) else 0
        self._reader: TimeOrder | BucketOrder = (
            TimeOrder(self, start) if can_merge(start) else BucketOrder(self, start, options.scope)
        )
        self._last_names = LastNames(state.catalogue, options.scope)
        self._last_names.listed = {start.prefix: Namespace(*options.scope)} if start.collection else {}
        self._names: dict[bytes, Namespace] = {}  # by key group, at the position of the stream
        self.is_ended = False
        self._end: ResumeToken | None = None  # the token of the `invalidate` event
        self._uuids: dict[bytes, bytes | None] = {}  # by the id of the collection
        self._readable: dict[bytes, Collection | None] = {}  # as they were read after the last changes arrived
        self._proven = ProvenNames()
        pipeline = options.stages(Context(Foreign(state, ""), variables_of(state.environment()), None, {}))
        self._ready = ReadyEvents(pipeline, start.time)

    @property
    def is_exhausted(self) -> bool:
        """Whether the stream has ended with `invalidate`, and all of its events were returned."""
        return self.is_ended and not self._ready

    def next_batch(self, count: int, byte_limit: int = BATCH_BYTES_MAX, *, wait_ms: int = 0) -> Steps[list[bytes]]:
        """Return up to `count` events as BSON, and advance `resume_token`. With none ready, wait up to `wait_ms`.

        The batch is empty if no event arrives in time. Only a single event can exceed `byte_limit`.
        """
        if not self.is_ended:
            yield from register_stream(self._state, self._options.scope, self._collection, waits=False)
        until_ms = self._state.environment().now_ms + max(wait_ms, 1)  # without any time, it would never poll
        while not self.is_ended and len(self._ready) < count and self._ready.size < byte_limit:
            left_ms = until_ms - self._state.environment().now_ms
            if not self._reader.has_changes and (self._ready or left_ms <= 0):
                break
            try:
                yield from self._read(min(left_ms, _WAIT_MS_MAX) / 1_000)
            except HistoryGone as error:
                raise history_lost(f"the resume point may no longer be kept: {error.what}") from error
            except DocumentError as error:
                if not self._ready or error.code != Code.ChangeStreamHistoryLost:
                    raise
                break  # the earlier events come first; the next batch meets the error again
        if self._tenant and not (self._collection or self._ready or self.is_ended):
            yield from self._check_tenant()
        batch = self._ready.take(count, byte_limit)
        if batch:
            self.resume_token = batch[-1][1]
        if self._end and not self._ready:  # the pipeline can have hidden that event
            self.resume_token = self._end
        return [content for content, _ in batch]

    def _check_tenant(self) -> Steps[None]:
        """Raise an error if the stream's tenant was dropped or restored, because no event shows that."""
        now_ms = self._state.environment().now_ms
        if now_ms >= self._tenant_check_ms:
            yield from _require_tenant(self._state, self._options.scope, self._tenant)
            self._tenant_check_ms = now_ms + _TENANT_CHECK_MS

    def _read(self, timeout_s: float) -> Steps[None]:
        """Turn some changes into events in `_ready`. If no change is queued, wait up to `timeout_s` for more."""
        reader = self._reader
        if isinstance(reader, BucketOrder):  # it mixes commits, so their events cannot be counted
            self._ready.start = 0
        token = yield from reader.read(timeout_s)
        if token is None:
            tick()
            return
        if not self._ready and not self.is_ended:
            self.resume_token = self._shown(token)
        if isinstance(reader, TimeOrder) and reader.lacks_times:
            self._reader = BucketOrder(self, token, self._options.scope)
        elif isinstance(reader, BucketOrder) and not reader.lacks_times and can_merge(token):
            self._reader = TimeOrder(self, token)

    def begin_batch(self) -> None:
        """Forget what was read about names and rights, because newer changes have arrived."""
        self._readable.clear()
        self._proven.begin_batch()
        self._last_names.begin_batch()

    def begin_change(self, change: Change) -> None:
        """Note that the reader has reached this change."""
        key_group, _, rest = change.key.partition(SLASH)
        if rest.startswith(RENAMED) and len(key_group) >= COLLECTION_ID_BYTES:
            self._forget_name(key_group)

    def is_foreign(self, change: Change) -> Steps[bool]:
        """Whether the row belongs to a collection that the stream does not watch."""
        return not self._collection and (yield from self._last_names.is_foreign(change, self._reader.restart))

    def offer(self, event: Event, change: Change, token: Callable[[], ResumeToken]) -> Steps[None]:
        """Emit the event if it concerns the stream and the user may see it. Only then is its token computed."""
        event = self._as_shown(event)
        if event.type == DROP:
            self._tenant_check_ms = 0
        namespace = yield from self._name(event, change)
        if namespace and self._concerns(event, namespace) and (yield from self._permits(event, change, namespace)):
            yield from self._add(event, change, namespace, self._shown(token()))

    def _as_shown(self, event: Event) -> Event:
        """Return the event as the stream shows it, which is unchanged except for the drop of a rename's target.

        A stream of only that collection does not read the rows of the renamed one. So for such a stream, the drop
        becomes the event of the rename, if the user may read its source.
        """
        if not self._collection or not self._is_replaced(event):
            return event
        record, fields = event.record, event.record["fields"]
        dropped = {"to": name_fields(Namespace(**record["ns"])), "dropTarget": Binary(record["uuid"], UUID_SUBTYPE)}
        renamed = {"ns": fields["source"], "to": record["ns"], "uuid": fields["uuid"], "at": record["at"]}
        return Event(RENAME, event.collection, renamed | {"fields": {"operationDescription": dropped}, "is_end": True})

    def _is_replaced(self, event: Event) -> bool:
        """Whether this is the drop of the target of a rename, whose source the user may read."""
        source = event.record.get("fields", {}).get("source") if event.type == DROP else None
        return source is not None and self._may_read(Namespace(**source))

    def _may_read(self, namespace: Namespace) -> bool:
        return self._state.catalogue.authority.may(Right.READ, namespace)

    def _concerns(self, event: Event, namespace: Namespace) -> bool:
        """Whether the stream's scope and options include this event of the collection `namespace`.

        A note, and a rename into the scope, also need the right to read `namespace`. Raises DocumentError if the only
        watched collection was replaced by a sharded one.
        """
        scope = self._options.scope
        if event.is_note:
            return self.shows_notes and scope.has(namespace) and self._may_read(namespace)
        if event.type == SHARD and self._collection:
            what = f"{namespace} was sharded while it was empty: open the change stream again"
            raise DocumentError(what, Code.QueryPlanKilled, details=FINAL)
        if event.type == RENAME and not scope.has(namespace):
            has_target = "is_end" in event.record if self._collection else scope.has(Namespace(**event.record["to"]))
            return has_target and self._may_read(namespace)
        if event.type == SHARD or (event.type == DROP_DATABASE and scope.collection) or self._is_replaced(event):
            return False
        return scope.has(namespace)

    def _add(self, event: Event, change: Change, namespace: Namespace, token: ResumeToken) -> Steps[None]:
        if event.key:
            kind, fields = yield from document_fields(event, change, namespace, self._options)
        else:
            kind, fields = event.type, collection_fields(event, namespace, self._options)
        if self._options.is_expanded and event.collection and event.type != DROP_DATABASE:
            uuid = event.record.get("uuid") or (yield from self._uuid(event.collection))
            fields = {"collectionUUID": Binary(uuid, UUID_SUBTYPE), **fields} if uuid else fields
        time = change.time or event.stamp
        head = {**transaction_fields(event), "operationType": kind}
        if not self._options.scope.ends_with(event.type):
            self._emit(head, time, fields, token)
            return
        self._refuse_earlier_end(time)
        end = yield from self._token_of_end(event.stamp, token)
        self._emit(head, time, fields, token._replace(ending=(time, event.stamp)))
        self._invalidate(time, end)

    def end_if_due(self) -> Steps[None]:
        """Queue the `invalidate` event if the stream resumes after the drop or rename that causes it."""
        if self.resume_token.ending:
            time, stamp = self.resume_token.ending
            end = yield from self._token_of_end(stamp, self.resume_token._replace(ending=None))
            self._invalidate(time, end)

    def _invalidate(self, time: int, end: ResumeToken) -> None:
        self._emit({"operationType": _INVALIDATE}, time, {}, end)
        self.is_ended, self._end = True, end

    def _refuse_earlier_end(self, time: int) -> None:
        """Raise DocumentError if the time of a drop or rename is before the stream's start time.

        A program that applied that drop again would delete what it has copied since.
        """
        if 0 < time < self._start_time:
            raise unclear_name(self._options.scope)

    def _token_of_end(self, stamp: int, token: ResumeToken) -> Steps[ResumeToken]:
        """Build the token of the `invalidate` event, from which `startAfter` continues.

        A stream of one collection has no position in the shards of the name's next collection, so it looks one up.
        """
        if not self._collection:
            return token._replace(is_end=True)
        # In this order, the cursor precedes a successor that is not found.
        present = yield from start_now(self._state, self._options.scope, self._tenant)
        successor = yield from successor_of(self._collection, stamp)
        return ResumeToken(*successor, token.scope, is_end=True) if successor else present._replace(is_end=True)

    @property
    def _reads_all(self) -> bool:
        return self._may_read(ALL_DOCUMENTS)

    def _shown(self, token: ResumeToken) -> ResumeToken:
        return token if self._reads_all else token.without_keys()

    def _permits(self, event: Event, change: Change, namespace: Namespace) -> Steps[bool]:
        """Whether the user may read the name that the collection had at the change of a document. Other events pass.

        Raises AccessDeniedError if the user may not read the present name, and DocumentError if the name at the change
        cannot be proven. `namespace` is only a hint, because a token can make the stream begin before a rename, or skip
        its event.
        """
        if not event.key or self._reads_all:
            return True
        if event.collection not in self._readable:
            is_readable, present = yield from _present(self._state, event.collection, namespace)
            if not is_readable:
                raise AccessDeniedError(f"the collection {namespace} was renamed to a name that the user may not read")
            self._readable[event.collection] = present
        name = yield from self._proven.at(change, self._readable[event.collection])
        if name is None:
            raise history_lost(f"it is not known which name {namespace} had at a change: open a new change stream")
        return self._may_read(name)

    def _name(self, event: Event, change: Change) -> Steps[Namespace | None]:
        """The name that the collection had at the event; for a rename, its source. None: see `LastNames.at`."""
        key_group = key_group_of(change.key)
        if event.type == RENAME:
            self._names[key_group] = Namespace(**event.record["to"])
        elif event.is_note and event.collection:
            self._names[key_group] = Namespace(**event.record["ns"])
        if "ns" in event.record:
            return Namespace(**event.record["ns"])
        if key_group not in self._names and (name := (yield from self._last_names.at(change, self._reader.restart))):
            self._names[key_group] = name
        return self._names.get(key_group)

    def _forget_name(self, key_group: bytes) -> None:
        """Drop the cached name after a row which shows that the collection may have been renamed.

        The first bucket keeps its cached name, because it gets the new one from the event of the rename.
        """
        collection = collection_id_of(key_group)
        if not self._collection:
            self._last_names.listed.pop(collection, None)
        if key_group.replace(ROOT, b"") not in (collection, collection + b"0"):
            self._names.pop(key_group, None)

    def _uuid(self, collection: bytes) -> Steps[bytes | None]:
        """The UUID of a collection, or None if its drop has left no note or the user may not read its name."""
        if collection not in self._uuids:
            catalogue, is_shared = self._state.catalogue, not tenants.data_prefix_of(collection)
            found = yield from catalogue.all_names() if is_shared else catalogue.with_ids({collection})
            self._uuids |= {listed.id: listed.uuid for listed in found}
        if collection not in self._uuids:
            row = (yield from read_rows([CATALOGUE_UUIDS + collection]))[CATALOGUE_UUIDS + collection]
            self._uuids[collection] = row.value if row is not None else None
        return self._uuids[collection]

    def _emit(self, head: Mapping[str, Any], time: int, fields: Mapping[str, Any], token: ResumeToken) -> None:
        """Add the common fields to an event, and pass it to `_ready`."""
        now_ms = self._state.environment().now_ms
        event: Document = {
            "_id": token.encode(),
            **head,
            "clusterTime": timestamp_of(time or reading_time(now_ms)),
            "wallTime": DatetimeMS(wall_ms_at(time) if time else now_ms),
            **fields,
        }
        self._ready.add(event, token)


def open_stream(state: StoreState, options: StreamOptions) -> Steps[ChangeStream]:
    """Begin a change stream. It returns each change after this call, or after its resume token or start time."""
    scope, start = options.scope, options.start
    state.catalogue.authority.require(Right.READ, scope.namespace)
    if start is None:
        prefix = yield from _prefix(state, scope)
        while start is None or start.prefix != prefix:  # a stream that begins after a drop or rename would never end
            start = yield from start_now(state, scope, prefix)
            prefix = (yield from _prefix(state, scope)) if collection_in(prefix) else prefix
        yield from register_stream(state, scope, prefix)
    else:
        if isinstance(start, int):
            start = yield from after_own_commits(state, scope, (yield from start_at(state, scope, start)), start)
            yield from register_stream(state, scope, start.prefix)
        yield from _require_tenant(state, scope, tenants.data_prefix_of(start.prefix))
        is_limited = start.collection and not state.catalogue.authority.may(Right.READ, ALL_DOCUMENTS)
        if is_limited and not (yield from _present(state, start.prefix, scope.namespace))[0]:
            raise other_collection()
    state.catalogue.clock.own_commits.is_wanted = True
    yield from store_opening(state, str(scope), start.prefix)
    stream = ChangeStream(state, options, start)
    yield from stream.end_if_due()
    return stream


def _require_tenant(state: StoreState, scope: Scope, prefix: bytes) -> Steps[None]:
    """Raise DocumentError or NoSuchTenant unless the scope's tenant has this prefix. Outside of tenants, it is b""."""
    present = yield from wide_prefix(state, scope)
    if present != prefix:
        raise history_lost("its tenant was dropped or restored") if present and prefix else other_collection()


def _present(state: StoreState, collection: bytes, likely: Namespace) -> Steps[tuple[bool, Collection | None]]:
    """Look up a collection by its id, first under the name `likely`.

    Returns whether the user may read it under its present or last name, and the collection if it still exists.
    """
    found = yield from state.catalogue.without_view(likely)
    if found is None or found.id != collection:
        namespace = (yield from names_around(state.catalogue, collection, likely.database)).get(collection)
        if namespace is None or not state.catalogue.authority.may(Right.READ, namespace):
            return False, None
        found = yield from state.catalogue.without_view(namespace)
    return True, found if found is not None and found.id == collection else None


def _prefix(state: StoreState, scope: Scope) -> Steps[bytes]:
    """Return the key prefix that the stream reads: the id of the watched collection.

    It is the `wide_prefix` if the scope is wider or the collection does not exist.
    """
    collection = (yield from state.catalogue.current(Namespace(*scope))) if scope.collection else None
    return collection.id if collection is not None else (yield from wide_prefix(state, scope))
