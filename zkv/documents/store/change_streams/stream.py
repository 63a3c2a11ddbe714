"""Runs a change stream: returns the changes of a collection, a database or the cluster as MongoDB's events."""

from collections import deque
from collections.abc import Iterable, Mapping, Sequence
from typing import Any, Final, cast

from bson.binary import UUID_SUBTYPE, Binary
from bson.datetime_ms import DatetimeMS

from zkv.core.access.rules import Right
from zkv.core.client.changefeeds.changefeed import Change
from zkv.documents.aggregation.stage import Chain, Context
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
from zkv.documents.store.change_streams.last_names import LastNames
from zkv.documents.store.change_streams.options import FINAL, Scope, StreamOptions, history_lost
from zkv.documents.store.change_streams.order_across_buckets import ChangeQueue, Detour, detours_at
from zkv.documents.store.change_streams.own_feed import OwnFeed
from zkv.documents.store.change_streams.progress import Progress
from zkv.documents.store.change_streams.resume_tokens import ResumeToken, other_collection
from zkv.documents.store.change_streams.rights_after_rename import ProvenNames
from zkv.documents.store.change_streams.row_events import Event, RowEvents, needed_changes
from zkv.documents.store.change_streams.start_at_time import start_at, store_checkpoint
from zkv.documents.store.change_streams.start_now import start_now
from zkv.documents.store.change_streams.transaction_order import CommitDetour, Commits
from zkv.documents.store.changes.cluster_time import reading_time, timestamp_of, wall_ms
from zkv.documents.store.changes.collection_event_notes import gate_in
from zkv.documents.store.changes.descriptions import DROP, DROP_DATABASE, RENAME, SHARD
from zkv.documents.store.changes.reused_names import successor_of
from zkv.documents.store.changes.transaction_steps import Step, step_in
from zkv.documents.store.layout import limits
from zkv.documents.store.layout.bson_codec import Document, encode_result
from zkv.documents.store.layout.collection import Collection, Namespace
from zkv.documents.store.layout.keys import (
    CATALOGUE_UUIDS,
    COLLECTION_ID_BYTES,
    RENAMED,
    ROOT,
    SLASH,
    is_in_bucket,
    key_group_of,
)
from zkv.documents.store.layout.parallel import OF_MALFORMED_ROWS
from zkv.documents.store.layout.piece_headers import as_bytes
from zkv.documents.store.layout.requests import Steps
from zkv.documents.store.operations.foreign_collections import Foreign
from zkv.documents.store.reading.cursors import BATCH_BYTES_MAX
from zkv.errors import AccessDeniedError, HistoryGone

_INVALIDATE: Final = "invalidate"


class ChangeStream:
    """The `Cursor` of one change stream. It ends only with an `invalidate` event, after a drop or a rename.

    Invariants:

    - The events of one bucket come in the order of their commits, and each comes once.
    - `resume_token` never passes an event that `next_batch` has not returned.
    - The event of a document is shown only if the user may read the name that its collection had at the change.

    `_main` queues the changes from the stream's own `_feed`. `_detours` is a stack of queues that must be read first.
    `_progress` makes the tokens, and `_ready` has the encoded events that wait for the next batch, each with its token.
    """

    def __init__(self, state: StoreState, options: StreamOptions, start: ResumeToken) -> None:
        self.resume_token = start  # where the stream continues after what was returned
        self._state = state
        self._options = options
        self._prefix = start.prefix
        self._progress = Progress(start)
        self._feed = OwnFeed(start.prefix, start.cursor)
        self._main = ChangeQueue(RowEvents())
        self._commits = Commits(self._main, self._feed, self._progress, is_own=bool(start.prefix))
        self._behind = ""  # the cursor after the changes in `_main`
        self._detours: list[Detour | CommitDetour] = []  # the last one is read first
        self._detours += [CommitDetour(self._commits, *commit) for commit in start.commits]
        if start.part and start.key.startswith(start.prefix) and is_in_bucket(start.key):
            self._detours.append(
                Detour(self._main, [key_group_of(start.key) + SLASH], self._progress.begin_detour(), row=start.key)
            )
        self._gates: set[tuple[bytes, int]] = set()  # collection and stamp of each gate that has had its detours
        self._last_names = LastNames(state.catalogue, options.scope)
        self._last_names.listed = {start.prefix: Namespace(*options.scope)} if start.prefix else {}
        self._batch: Sequence[Change] = ()  # the last one of `_feed`
        self._names: dict[bytes, Namespace] = {}  # by key group, at the position of the stream
        self._ready: deque[tuple[bytes, ResumeToken]] = deque()
        self._ready_bytes = 0
        self._is_ended = False
        self._uuids: dict[bytes, bytes | None] = {}  # by the id of the collection
        self._readable: dict[bytes, Collection | None] = {}  # as they were read after the last changes arrived
        self._proven = ProvenNames()
        self._run: Chain = options.stages(Context(Foreign(state, ""), variables_of(state.environment()), None, {}))

    @property
    def is_exhausted(self) -> bool:
        """Whether the stream has ended with `invalidate`, and all of its events were returned."""
        return self._is_ended and not self._ready

    def next_batch(self, count: int, byte_limit: int = BATCH_BYTES_MAX, *, wait_ms: int = 0) -> Steps[list[bytes]]:
        """Return up to `count` events as BSON, and advance `resume_token`. With none ready, wait up to `wait_ms`.

        The batch is empty if no event arrives in time. Only a single event can exceed `byte_limit`.
        """
        if not self._is_ended:
            yield from store_checkpoint(self._state, self._options.scope, self._prefix)
        until_ms = self._state.environment().now_ms + max(wait_ms, 1)  # without any time, it would never poll
        while not self._is_ended and len(self._ready) < count and self._ready_bytes < byte_limit:
            left_ms = until_ms - self._state.environment().now_ms
            if not self._main.changes and (self._ready or left_ms <= 0):
                break
            try:
                yield from self._read(left_ms / 1_000)
            except HistoryGone as error:
                raise history_lost(f"the resume point may no longer be kept: {error.what}") from error
            except DocumentError as error:
                if not self._ready or error.code != Code.ChangeStreamHistoryLost:
                    raise
                break  # the earlier events come first; the next batch meets the error again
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
        """Turn some changes into events in `_ready`. If no change is queued, wait up to `timeout_s` for more."""
        queue = self._queue
        if not queue.changes:
            if not isinstance(queue, Detour | CommitDetour):
                batch = yield from self._feed.next_batch(timeout_s)
                queue.changes.extend(needed_changes(batch.changes))
                self._behind, self._batch = batch.cursor, batch.changes
            elif not (yield from queue.read()):
                self._detours.pop()
                return  # no change has arrived, so what is known about names and rights still holds
            self._readable.clear()
            self._proven.begin_batch()
            self._last_names.begin_batch()
        for _ in range(min(limits.CHANGES_AT_ONCE, len(queue.changes))):
            if queue is not self._queue or self._is_ended or not queue.changes:
                break
            if queue.events or (yield from self._begin_unless_malformed(queue)):
                yield from self._add_next(queue)
        if queue.changes or queue is not self._main:
            tick()
            return
        yield from self._forget_foreign_events()
        self._progress.end_batch(self._behind, is_settled=queue.rows.is_settled)
        self._commits.end_batch(self._behind)
        if not self._ready and not self._is_ended:
            self.resume_token = self._shown(self._progress.token)

    @property
    def _queue(self) -> ChangeQueue:
        return self._detours[-1] if self._detours else self._main

    def _forget_foreign_events(self) -> Steps[None]:
        """Give up the half-read events of other collections. Their rest may never come, and tokens wait for it."""
        batch, self._batch = self._batch, ()
        half_read = self._main.rows.half_read()
        for change in reversed(batch) if half_read else ():
            if (collection := change.key[:COLLECTION_ID_BYTES]) in half_read:
                half_read.remove(collection)
                if (yield from self._is_foreign(change)):
                    self._main.rows.forget(collection)
                    self._progress.hold(change, self._main.rows.unreturned.values())

    def _begin_unless_malformed(self, queue: ChangeQueue) -> Steps[bool]:
        """As `_begin_change`, but a malformed row of another collection has no events."""
        change = queue.changes[0]
        try:
            return self._begin_change(queue)
        except (DocumentError, *OF_MALFORMED_ROWS):
            if not (yield from self._is_foreign(change)):
                raise
        return True

    def _is_foreign(self, change: Change) -> Steps[bool]:
        return not self._prefix and (yield from self._last_names.is_foreign(change, self._progress.restart))

    def _begin_change(self, queue: ChangeQueue) -> bool:
        """Compute the events of the queue's first change, put them into `queue.events`, and return True.

        Returns False instead if a detour must come first, or if the queue is a detour that does not take this change.
        """
        change, progress = queue.changes[0], self._progress
        gate, is_new = gate_in(change.key, change.stored), progress.is_new(change)
        if isinstance(queue, Detour | CommitDetour) and not queue.takes(change, gate):
            return False
        if is_new and (step := step_in(change.key, change.stored)) is not None and self._waits_at(queue, step):
            return False
        is_shown = gate is not None and is_new and any(map(self._options.scope.has, gate.names))
        if gate is not None and is_shown and (gate.collection, gate.stamp) not in self._gates:
            self._gates.add((gate.collection, gate.stamp))
            self._detours += reversed(detours_at(self._main, gate, self._prefix, progress.begin_detour()))
            return False
        events = queue.rows.add(change.key, None if change.stored is None else as_bytes(change.stored), is_new=is_new)
        progress.hold(change, queue.rows.unreturned.values())
        queue.events.extend(progress.new_events(change, events))
        queue.event_count = len(events)
        if isinstance(queue, Detour) and is_new and change.key == queue.row:
            queue.end()
        key_group, _, rest = change.key.partition(SLASH)
        if rest.startswith(RENAMED) and len(key_group) >= COLLECTION_ID_BYTES:
            self._forget_name(key_group)
        return True

    def _waits_at(self, queue: ChangeQueue, step: Step) -> bool:
        """Whether the queue must stop at its first change, which begins this step of a transaction.

        This can start a detour for the transaction. If one already runs and `queue` is another detour, this ends
        `queue`, or only its reading of this bucket.
        """
        if not any(commit == step.commit for commit, _ in self._running_commits):
            waiting = [one.until for one in self._detours if isinstance(one, Detour)]
            detour = self._commits.detour_at(queue.changes[0], step, waiting)
            self._detours += [detour] if detour is not None else []
            return detour is not None
        if isinstance(queue, Detour):  # the transaction waits at the gate, so it is later
            queue.end_bucket()
            return True
        if isinstance(queue, CommitDetour) and queue.commit != step.commit:  # its own step was before the cursor
            queue.end()
            return True
        return False

    @property
    def _running_commits(self) -> tuple[tuple[int, bytes], ...]:
        return tuple([(detour.commit, detour.first) for detour in self._detours if isinstance(detour, CommitDetour)])

    def _add_next(self, queue: ChangeQueue) -> Steps[None]:
        """Take the next event of the queue's first change, and emit it if it concerns the stream and the user may see
        it.

        After its last event, or if it has none, the change leaves the queue. Events are emitted one at a time, because
        one row of a transaction can make thousands.
        """
        change, progress, is_settled = queue.changes[0], self._progress, queue.rows.is_settled
        if queue.events:
            event, left = self._as_shown(queue.events[0]), len(queue.events) - 1
            namespace = yield from self._name(event, change)
            if namespace and self._concerns(event, namespace) and (yield from self._permits(event, change, namespace)):
                if left:
                    token = progress.within(change, queue.event_count - left)
                else:
                    token = (
                        progress.after(change, is_settled=is_settled)
                        if queue is self._main
                        else progress.after_detour(change)
                    )
                yield from self._add(event, change, namespace, self._shown(token))
            queue.events.popleft()
        if not queue.events and queue is self._main:
            progress.advance(queue.changes.popleft(), is_settled=is_settled)
        elif not queue.events:
            progress.advance_detour(queue.changes.popleft())
            if isinstance(queue, CommitDetour):
                queue.advance(change)

    def _as_shown(self, event: Event) -> Event:
        """Return the event as the stream shows it, which is unchanged except for the drop of a rename's target.

        A stream of only that collection does not read the rows of the renamed one. So for such a stream, the drop
        becomes the event of the rename, if the user may read its source.
        """
        if not self._prefix or not self._is_replaced(event):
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
            return self._options.is_expanded and scope.has(namespace) and self._may_read(namespace)
        if event.type == SHARD and self._prefix:
            what = f"{namespace} was sharded while it was empty: open the change stream again"
            raise DocumentError(what, Code.QueryPlanKilled, details=FINAL)
        if event.type == RENAME and not scope.has(namespace):
            has_target = "is_end" in event.record if self._prefix else scope.has(Namespace(**event.record["to"]))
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
        end = (yield from self._token_of_end(event, token)) if self._options.scope.ends_with(event.type) else None
        self._emit(event, kind, fields, token)
        if end is not None:
            self._emit(event, _INVALIDATE, {}, end)
            self._is_ended = True

    def _token_of_end(self, event: Event, token: ResumeToken) -> Steps[ResumeToken]:
        """Build the token of the `invalidate` event, from which `startAfter` continues.

        A stream of one collection has no position in the shards of the name's next collection, so it looks one up.
        """
        if not self._prefix:
            return token._replace(is_end=True)
        # In this order, the cursor precedes a successor that is not found.
        present = yield from start_now(self._state, self._options.scope, b"")
        successor = yield from successor_of(self._prefix, event.stamp)
        return ResumeToken(*successor, token.scope, is_end=True) if successor else present._replace(is_end=True)

    @property
    def _reads_all(self) -> bool:
        return self._may_read(ALL_DOCUMENTS)

    def _shown(self, token: ResumeToken) -> ResumeToken:
        if self._detours:
            token = token._replace(commits=self._running_commits)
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
        if key_group not in self._names and (name := (yield from self._last_names.at(change, self._progress.restart))):
            self._names[key_group] = name
        return self._names.get(key_group)

    def _forget_name(self, key_group: bytes) -> None:
        """Drop the cached name after a row which shows that the collection may have been renamed.

        The first bucket keeps its cached name, because it gets the new one from the event of the rename.
        """
        collection = key_group[:COLLECTION_ID_BYTES]
        if not self._prefix:
            self._last_names.listed.pop(collection, None)
        if key_group.replace(ROOT, b"") not in (collection, collection + b"0"):
            self._names.pop(key_group, None)

    def _uuid(self, collection: bytes) -> Steps[bytes | None]:
        """The UUID of a collection, or None if release 0.3.0 has dropped it or the user may not read its name."""
        if collection not in self._uuids:
            self._uuids |= {listed.id: listed.uuid for listed in (yield from self._state.catalogue.all_names())}
        if collection not in self._uuids:
            row = (yield from read_rows([CATALOGUE_UUIDS + collection]))[CATALOGUE_UUIDS + collection]
            self._uuids[collection] = row.value if row is not None else None
        return self._uuids[collection]

    def _emit(self, source: Event, kind: str, fields: Mapping[str, Any], token: ResumeToken) -> None:
        """Add the common fields to an event, run it through the stream's pipeline, and queue the result."""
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
    """Begin a change stream. It returns each change after this call, or after its resume token or start time."""
    scope, start = options.scope, options.start
    state.catalogue.authority.require(Right.READ, scope.namespace)
    if start is None:
        prefix = yield from _prefix(state, scope)
        while start is None or start.prefix != prefix:  # a stream that begins after a drop or rename would never end
            start = yield from start_now(state, scope, prefix)
            prefix = prefix and (yield from _prefix(state, scope))
        yield from store_checkpoint(state, scope, prefix, start)
    else:
        if isinstance(start, int):
            yield from _prefix(state, scope)  # it refuses a view
            start = yield from start_at(state, scope, start)
        is_limited = start.prefix and not state.catalogue.authority.may(Right.READ, ALL_DOCUMENTS)
        if is_limited and not (yield from _present(state, start.prefix, scope.namespace))[0]:
            raise other_collection()
    return ChangeStream(state, options, start)


def _present(state: StoreState, collection: bytes, likely: Namespace) -> Steps[tuple[bool, Collection | None]]:
    """Look up a collection by its id, first under the name `likely`.

    Returns whether the user may read it under its present or last name, and the collection if it still exists.
    """
    found = yield from state.catalogue.without_view(likely)
    if found is None or found.id != collection:
        namespace = (yield from state.catalogue.all_ids()).get(collection)
        if namespace is None or not state.catalogue.authority.may(Right.READ, namespace):
            return False, None
        found = yield from state.catalogue.without_view(namespace)
    return True, found if found is not None and found.id == collection else None


def _prefix(state: StoreState, scope: Scope) -> Steps[bytes]:
    """Return the key prefix that the stream reads: the id of the watched collection.

    The prefix is empty, for the whole table, if the scope is wider or the collection does not exist.
    """
    if not scope.collection:
        return b""
    collection = yield from state.catalogue.current(Namespace(*scope))
    return collection.id if collection is not None else b""
