"""Change streams: the changes of a collection, a database or the cluster as MongoDB's events."""

from collections import deque
from collections.abc import Iterable, Mapping
from contextlib import suppress
from typing import Any, Final, cast

from bson import Timestamp
from bson.datetime_ms import DatetimeMS

from zkv.core.access.rules import Right
from zkv.core.client.changefeeds.changefeed import Change, ChangeBatch, Changefeed
from zkv.documents.aggregation.stage import Chain, Context
from zkv.documents.errors import Code, DocumentError
from zkv.documents.expressions import variables_of
from zkv.documents.meter import tick
from zkv.documents.store.catalogue.authority import ALL_DOCUMENTS
from zkv.documents.store.catalogue.state import StoreState
from zkv.documents.store.change_streams.names import ProvenNames
from zkv.documents.store.change_streams.options import Scope, StreamOptions
from zkv.documents.store.change_streams.progress import Progress
from zkv.documents.store.change_streams.resume_tokens import ResumeToken, other_collection
from zkv.documents.store.change_streams.row_events import DROP, Event, RowEvents
from zkv.documents.store.changes.feed import RowFeed
from zkv.documents.store.changes.records import DROP_DATABASE, RENAME, SHARD, UPDATE
from zkv.documents.store.layout import limits, requests
from zkv.documents.store.layout.bson_codec import Document, encode_result
from zkv.documents.store.layout.collection import Collection, Namespace
from zkv.documents.store.layout.exact_bson import exact_document
from zkv.documents.store.layout.headers import as_bytes
from zkv.documents.store.layout.keys import KEEP_CHANGES_S, TABLE
from zkv.documents.store.layout.requests import Steps
from zkv.documents.store.operations.foreign import Foreign
from zkv.documents.store.reading.cursors import BATCH_BYTES_MAX
from zkv.documents.store.sources.large_documents import complete_content
from zkv.errors import AccessDeniedError, HistoryGone, NoSuchTable, TableExists

_FINAL: Final = {"errorLabels": ["NonResumableChangeStreamError"]}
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
        self._behind = ""  # the cursor behind them
        self._ready: deque[tuple[bytes, ResumeToken]] = deque()
        self._ready_bytes = 0
        self._is_ended = False
        self._events = 0
        self._readable: dict[bytes, Collection | None] = {}  # as they were read after the last changes arrived
        self._proven = ProvenNames()
        self._run: Chain = options.stages(Context(Foreign(state, ""), variables_of(state.environment()), None, {}))

    @property
    def is_exhausted(self) -> bool:
        """See Cursor."""
        return self._is_ended and not self._ready

    def next_batch(self, count: int, byte_limit: int = BATCH_BYTES_MAX, *, wait_ms: int = 0) -> Steps[list[bytes]]:
        """See Cursor. If there are no events, wait for one."""
        until_ms = self._state.environment().now_ms + wait_ms
        while not self._is_ended and len(self._ready) < count and self._ready_bytes < byte_limit:
            left_ms = until_ms - self._state.environment().now_ms
            if not self._changes and (self._ready or left_ms <= 0):
                break
            try:
                yield from self._read(left_ms / 1_000)
            except HistoryGone as error:
                raise _history_lost(f"the resume point may no longer be kept: {error.what}") from error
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
            yield from self._add_change(self._changes.popleft())
        if self._changes:
            tick()
            return
        self._progress.end_batch(self._behind, is_settled=self._rows.is_settled)
        if not self._ready and not self._is_ended:
            self.resume_token = self._shown(self._progress.token)

    def _add_change(self, change: Change) -> Steps[None]:
        events = self._rows.add(change.key, None if change.stored is None else as_bytes(change.stored))
        is_settled = self._rows.is_settled
        new = self._progress.new_events(change, events)
        for left, event in zip(range(len(new) - 1, -1, -1), new, strict=True):
            if not self._is_ended and (yield from self._concerns(event)) and (yield from self._permits(event, change)):
                token = self._progress.after_event(change, left, len(events) - left, is_settled=is_settled)
                yield from self._add(event, token)
        self._progress.advance(change, is_settled=is_settled)

    def _concerns(self, event: Event) -> Steps[bool]:
        """Whether the event is of a collection that the stream has."""
        namespace = yield from self._name(event.collection)
        if event.type == SHARD and self._prefix:
            what = f"{namespace} was sharded while it was empty: open the change stream again"
            raise DocumentError(what, Code.QueryPlanKilled, details=_FINAL)
        if event.type == RENAME:
            self._names[event.collection] = Namespace(**event.fields["to"])
            namespace = Namespace(**event.fields["ns"])
        return event.type != SHARD and self._options.scope.has(namespace)

    def _add(self, event: Event, token: ResumeToken) -> Steps[None]:
        namespace = Namespace(**event.fields["ns"]) if event.type == RENAME else self._names[event.collection]
        content = yield from self._content(event, namespace)
        self._emit(event.type, content, self._shown(token))
        scope = self._options.scope
        if (event.type in (DROP, RENAME) and scope.collection) or (event.type == DROP_DATABASE and scope.database):
            start = yield from _begin(
                self._state, Changefeed(TABLE, prefix=None, keep_s=KEEP_CHANGES_S, after=None, headers=True)
            )
            self._emit(_INVALIDATE, {}, ResumeToken(start, b"", token.scope, is_end=True))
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
            raise _history_lost(f"it is not known which name {namespace} had at a change: open a new change stream")
        return self._state.catalogue.authority.may(Right.READ, name)

    def _name(self, collection: bytes) -> Steps[Namespace]:
        if collection not in self._names:
            self._names |= yield from self._state.catalogue.all_ids()
        found = self._names.get(collection)
        if found is None:
            what = "a collection of the change stream was dropped too long ago"
            raise DocumentError(what, Code.ChangeStreamHistoryLost, details=_FINAL)
        return found

    def _content(self, event: Event, namespace: Namespace) -> Steps[Document]:
        """The fields behind the time of the event."""
        if event.type == DROP_DATABASE:
            return {"ns": {"db": event.fields["database"]}}
        fields: Document = {"ns": {"db": namespace.database, "coll": namespace.collection}}
        if event.type == RENAME:
            fields["to"] = {"db": event.fields["to"]["database"], "coll": event.fields["to"]["collection"]}
        if not event.key:
            return fields
        fields |= event.fields
        if self._options.before == "off":
            fields.pop("fullDocumentBeforeChange", None)
        elif self._options.before == "required" and fields.get("fullDocumentBeforeChange", event) is None:
            what = "Change stream was configured to require a pre-image, but it was not found for an event of"
            raise DocumentError(f"{what} {namespace}", Code.NoMatchingDocument, details=_FINAL)
        if event.type == "delete" or (event.type == UPDATE and not self._options.has_full_document):
            return fields
        content = yield from complete_content(event.key, event.value)
        document = exact_document(content) if content is not None else None
        if "documentKey" not in fields:
            fields["documentKey"] = {"_id": document["_id"]} if document is not None else {}
        return {"fullDocument": document, **fields} if event.type != UPDATE else {**fields, "fullDocument": document}

    def _emit(self, kind: str, fields: Mapping[str, Any], token: ResumeToken) -> None:
        """Send the event through the pipeline."""
        now_ms = self._state.environment().now_ms
        self._events += 1
        identity = token.encode()
        event: Document = {
            "_id": identity,
            "operationType": kind,
            "clusterTime": Timestamp(now_ms // 1_000, self._events),
            "wallTime": DatetimeMS(now_ms),
            **fields,
        }
        for result in cast(Iterable[Document], self._run.feed([event])):  # these stages never wait
            if result.get("_id") != identity:
                what = "Encountered an event whose _id field, which contains the resume token, was modified by"
                raise DocumentError(f"{what} the pipeline", Code.ChangeStreamFatalError, details=_FINAL)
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
        feed = Changefeed(TABLE, prefix=prefix, keep_s=KEEP_CHANGES_S, after=None, headers=True)
        start = ResumeToken((yield from _begin(state, feed)), prefix, str(scope))
    else:
        is_limited = start.prefix and not state.catalogue.authority.may(Right.READ, ALL_DOCUMENTS)
        if is_limited and not (yield from _present(state, start.prefix, scope.namespace))[0]:
            raise other_collection()
    if start.prefix:
        names[start.prefix] = Namespace(*scope)
    return ChangeStream(state, options, RowFeed(start.prefix, start.cursor), start, names)


def _history_lost(reason: str) -> DocumentError:
    what = f"Resume of change stream was not possible, as {reason}"
    return DocumentError(what, Code.ChangeStreamHistoryLost, details=_FINAL)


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


def _begin(state: StoreState, feed: Changefeed) -> Steps[str]:
    """Begin a changefeed, and return its cursor. Without the table, it is created."""
    while True:
        try:
            batch: ChangeBatch = yield feed.start_request()
            return batch.cursor
        except NoSuchTable:
            with suppress(TableExists):
                yield requests.create_table(state.environment().random)
