"""Change streams: the changes of a collection, a database or the cluster as MongoDB's events."""

from collections import deque
from collections.abc import Iterable, Mapping
from typing import Any, Final, cast

from bson.binary import UUID_SUBTYPE, Binary
from bson.datetime_ms import DatetimeMS

from zkv.core.access.rules import Right
from zkv.core.client.changefeeds.changefeed import Change
from zkv.documents.aggregation.stage import Chain, Context
from zkv.documents.errors import Code, DocumentError
from zkv.documents.expressions import variables_of
from zkv.documents.meter import tick
from zkv.documents.store.catalogue.authority import ALL_DOCUMENTS
from zkv.documents.store.catalogue.catalogue import read_rows
from zkv.documents.store.catalogue.state import StoreState
from zkv.documents.store.change_streams.checkpoints import present_cursor, start_at, store_checkpoint
from zkv.documents.store.change_streams.contents import collection_fields, document_fields, transaction_fields
from zkv.documents.store.change_streams.names import ProvenNames
from zkv.documents.store.change_streams.options import FINAL, Scope, StreamOptions, history_lost
from zkv.documents.store.change_streams.progress import Progress
from zkv.documents.store.change_streams.resume_tokens import ResumeToken, other_collection
from zkv.documents.store.change_streams.row_events import Event, RowEvents
from zkv.documents.store.changes.clock import reading_time, timestamp_of, wall_ms
from zkv.documents.store.changes.feed import RowFeed
from zkv.documents.store.changes.records import DROP, DROP_DATABASE, RENAME, SHARD
from zkv.documents.store.layout import limits
from zkv.documents.store.layout.bson_codec import Document, encode_result
from zkv.documents.store.layout.collection import Collection, Namespace
from zkv.documents.store.layout.headers import as_bytes
from zkv.documents.store.layout.keys import CATALOGUE_UUIDS
from zkv.documents.store.layout.requests import Steps
from zkv.documents.store.operations.foreign import Foreign
from zkv.documents.store.reading.cursors import BATCH_BYTES_MAX
from zkv.errors import AccessDeniedError, HistoryGone

_INVALIDATE: Final = "invalidate"


class ChangeStream:
    """See Cursor. It has no end, unless the collection is dropped or gets another name."""

    def __init__(
        self,
        state: StoreState,
        options: StreamOptions,
        feed: RowFeed,
        start: ResumeToken,
        names: dict[bytes, Namespace],
    ) -> None:
        self.resume_token = start  # where the stream continues after what was returned
        self._state = state
        self._options = options
        self._feed = feed
        self._prefix = start.prefix
        self._names = names
        self._rows = RowEvents()
        self._progress = Progress(start)
        self._changes: deque[Change] = deque()
        self._events: deque[Event] = deque()  # of the first change, if it has been begun
        self._event_count = 0  # all of that change
        self._behind = ""  # the cursor behind the changes
        self._ready: deque[tuple[bytes, ResumeToken]] = deque()
        self._ready_bytes = 0
        self._is_ended = False
        self._uuids: dict[bytes, bytes | None] = {}  # by the id of the collection
        self._readable: dict[bytes, Collection | None] = {}  # as they were read after the last changes arrived
        self._proven = ProvenNames()
        self._run: Chain = options.stages(Context(Foreign(state, ""), variables_of(state.environment()), None, {}))

    @property
    def is_exhausted(self) -> bool:
        """See Cursor."""
        return self._is_ended and not self._ready

    def next_batch(self, count: int, byte_limit: int = BATCH_BYTES_MAX, *, wait_ms: int = 0) -> Steps[list[bytes]]:
        """See Cursor. If there are no events, wait for one."""
        if not self._is_ended:
            yield from store_checkpoint(self._state, self._options.scope, self._prefix)
        until_ms = self._state.environment().now_ms + wait_ms
        while not self._is_ended and len(self._ready) < count and self._ready_bytes < byte_limit:
            left_ms = until_ms - self._state.environment().now_ms
            if not self._changes and (self._ready or left_ms <= 0):
                break
            try:
                yield from self._read(left_ms / 1_000)
            except HistoryGone as error:
                raise history_lost(f"the resume point may no longer be kept: {error.what}") from error
        batch: list[bytes] = []
        size = 0
        while self._ready and len(batch) < count:
            size += len(self._ready[0][0])
            if batch and size > byte_limit:
                break
            content, self.resume_token = self._ready.popleft()
            self._ready_bytes -= len(content)
            batch.append(content)
        return batch

    def _read(self, timeout_s: float) -> Steps[None]:
        """Add the events of some changes. If there are none, wait for the next ones."""
        if not self._changes:
            batch = yield from self._feed.next_batch(timeout_s)
            self._changes.extend(batch.changes)
            self._behind = batch.cursor
            self._readable.clear()
            self._proven.begin_batch()
        for _ in range(min(limits.CHANGES_AT_ONCE, len(self._changes))):
            yield from self._add_next()
        if self._changes:
            tick()
            return
        self._progress.end_batch(self._behind, is_settled=self._rows.is_settled)
        if not self._ready and not self._is_ended:
            self.resume_token = self._shown(self._progress.token)

    def _add_next(self) -> Steps[None]:
        """Add the next event of the first change. One row of a transaction can make thousands."""
        change = self._changes[0]
        if not self._events:
            events = self._rows.add(change.key, None if change.stored is None else as_bytes(change.stored))
            self._events.extend(self._progress.new_events(change, events))
            self._event_count = len(events)
        is_settled = self._rows.is_settled
        if self._events:
            event, left = self._events[0], len(self._events) - 1
            if not self._is_ended and (yield from self._concerns(event)) and (yield from self._permits(event, change)):
                token = self._progress.after_event(change, left, self._event_count - left, is_settled=is_settled)
                yield from self._add(event, token)
            self._events.popleft()
        if not self._events:
            self._progress.advance(self._changes.popleft(), is_settled=is_settled)

    def _concerns(self, event: Event) -> Steps[bool]:
        """Whether the event is of a collection that the stream has."""
        if event.is_note:
            namespace = Namespace(**event.record["ns"])
            is_shown = self._options.is_expanded and self._options.scope.has(namespace)
            return is_shown and self._state.catalogue.authority.may(Right.READ, namespace)
        namespace = yield from self._name(event.collection)
        if event.type == SHARD and self._prefix:
            what = f"{namespace} was sharded while it was empty: open the change stream again"
            raise DocumentError(what, Code.QueryPlanKilled, details=FINAL)
        if event.type == RENAME:
            self._names[event.collection] = Namespace(**event.record["to"])
            namespace = Namespace(**event.record["ns"])
        return event.type != SHARD and self._options.scope.has(namespace)

    def _add(self, event: Event, token: ResumeToken) -> Steps[None]:
        is_named = event.is_note or event.type == RENAME
        namespace = Namespace(**event.record["ns"]) if is_named else self._names[event.collection]
        if event.key:
            kind, fields = yield from document_fields(event, namespace, self._options)
        else:
            kind, fields = event.type, collection_fields(event, namespace, self._options)
        if self._options.is_expanded and event.collection and event.type != DROP_DATABASE:
            uuid = event.record.get("uuid") or (yield from self._uuid(event.collection))
            fields = {"collectionUUID": Binary(uuid, UUID_SUBTYPE), **fields} if uuid else fields
        self._emit(event, kind, fields, self._shown(token))
        scope = self._options.scope
        if (event.type in (DROP, RENAME) and scope.collection) or (event.type == DROP_DATABASE and scope.database):
            start = yield from present_cursor(self._state, b"")
            self._emit(event, _INVALIDATE, {}, ResumeToken(start, b"", token.scope, is_end=True))
            self._is_ended = True

    @property
    def _reads_all(self) -> bool:
        return self._state.catalogue.authority.may(Right.READ, ALL_DOCUMENTS)

    def _shown(self, token: ResumeToken) -> ResumeToken:
        return token if self._reads_all else token.without_keys()

    def _permits(self, event: Event, change: Change) -> Steps[bool]:
        """Whether the user may read the name that the collection had at the change.

        Raises AccessDeniedError if it may not read the present one, and DocumentError if that name is not proven.

        The name that the stream knows is a hint: a token can make it begin before a rename, or skip its event.
        """
        if not event.key or self._reads_all:
            return True
        namespace = self._names[event.collection]
        if event.collection not in self._readable:
            is_readable, present = yield from _present(self._state, event.collection, namespace)
            if not is_readable:
                raise AccessDeniedError(f"the collection {namespace} was renamed to a name that the user may not read")
            self._readable[event.collection] = present
        name = yield from self._proven.at(change, self._readable[event.collection])
        if name is None:
            raise history_lost(f"it is not known which name {namespace} had at a change: open a new change stream")
        return self._state.catalogue.authority.may(Right.READ, name)

    def _name(self, collection: bytes) -> Steps[Namespace]:
        if collection not in self._names:
            self._names |= yield from self._state.catalogue.all_ids()
        found = self._names.get(collection)
        if found is None:
            what = "a collection of the change stream was dropped too long ago"
            raise DocumentError(what, Code.ChangeStreamHistoryLost, details=FINAL)
        return found

    def _uuid(self, collection: bytes) -> Steps[bytes | None]:
        """None: release 0.3.0 has dropped the collection, or the user may not read its present name."""
        if collection not in self._uuids:
            self._uuids |= {one.id: one.uuid for one in (yield from self._state.catalogue.all_names())}
        if collection not in self._uuids:
            row = (yield from read_rows([CATALOGUE_UUIDS + collection]))[CATALOGUE_UUIDS + collection]
            self._uuids[collection] = row.value if row is not None else None
        return self._uuids[collection]

    def _emit(self, source: Event, kind: str, fields: Mapping[str, Any], token: ResumeToken) -> None:
        """Send the event through the pipeline."""
        now_ms, stamp = self._state.environment().now_ms, source.stamp
        identity = token.encode()
        event: Document = {
            "_id": identity,
            **transaction_fields(source),
            "operationType": kind,
            "clusterTime": timestamp_of(stamp or reading_time(now_ms)),
            "wallTime": DatetimeMS(wall_ms(stamp) if stamp else now_ms),
            **fields,
        }
        for result in cast(Iterable[Document], self._run.feed([event])):  # these stages never wait
            if result.get("_id") != identity:
                what = "Encountered an event whose _id field, which contains the resume token, was modified by"
                raise DocumentError(f"{what} the pipeline", Code.ChangeStreamFatalError, details=FINAL)
            content = encode_result(result)
            self._ready.append((content, token))
            self._ready_bytes += len(content)


def open_stream(state: StoreState, options: StreamOptions) -> Steps[ChangeStream]:
    """Begin a change stream. It has each change after this call, or after its resume token."""
    scope, start = options.scope, options.start
    state.catalogue.authority.require(Right.READ, scope.namespace)
    names: dict[bytes, Namespace] = {}
    if start is None:
        prefix = yield from _prefix(state, scope)
        start = ResumeToken((yield from present_cursor(state, prefix)), prefix, str(scope))
        yield from store_checkpoint(state, scope, prefix, start.cursor)
    else:
        if isinstance(start, int):
            yield from _prefix(state, scope)  # it refuses a view
            start, names = yield from start_at(state, scope, start)
        is_limited = start.prefix and not state.catalogue.authority.may(Right.READ, ALL_DOCUMENTS)
        if is_limited and not (yield from _present(state, start.prefix, scope.namespace))[0]:
            raise other_collection()
    if start.prefix:
        names[start.prefix] = Namespace(*scope)
    return ChangeStream(state, options, RowFeed(start.prefix, start.cursor), start, names)


def _present(state: StoreState, collection: bytes, likely: Namespace) -> Steps[tuple[bool, Collection | None]]:
    """Whether the user may read the collection with this id by its present or last name, and its state, if found."""
    found = yield from state.catalogue.without_view(likely)
    if found is None or found.id != collection:
        namespace = (yield from state.catalogue.all_ids()).get(collection)
        if namespace is None or not state.catalogue.authority.may(Right.READ, namespace):
            return False, None
        found = yield from state.catalogue.without_view(namespace)
    return True, found if found is not None and found.id == collection else None


def _prefix(state: StoreState, scope: Scope) -> Steps[bytes]:
    """The beginning of all keys whose changes the stream needs: the id of the collection, if there is one."""
    if not scope.collection:
        return b""
    collection = yield from state.catalogue.current(Namespace(*scope))
    return collection.id if collection is not None else b""
