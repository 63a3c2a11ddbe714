"""Finds where a change stream with `startAtOperationTime` begins.

A changefeed has versions but no times, and it does not say since when it is complete. So running streams store
checkpoints. A checkpoint is a position, with a stamp that is later than all changes before that position. The search
reads from the last checkpoint before the wanted time. In each bucket, the stream then skips the events before the first
event with that time or a later one. It skips a commit across buckets only as a whole.

The clock of another gateway can lag, so that its checkpoint only seems to be before the time. Such a checkpoint must
be older by the difference that `clock_comparison` allows.

A write gets its stamp before it commits. So a read in another gateway can miss the write and still report a later time.
If the wanted time is that of such a read, the stream has all such writes since the checkpoint.

For the same reason, a write without a stamp can be later than the time although an earlier stamp follows it. The stream
then begins before that write. It need not if the bucket's event of that very time or the collection's drop follows too.

The stream is refused if there is no such checkpoint, if the changes since then are no longer kept, or if a write
without a stamp could be on either side of the time. It is also refused if it would end with a drop or a rename from
before that time: a program that applied that drop again would delete what it has copied since.
"""

from contextlib import suppress
from typing import Any, Final

from zkv.core.client.changefeeds.changefeed import Change
from zkv.core.client.changefeeds.cursor import decode_cursor, encode_cursor
from zkv.core.shard.atomic_batch import PutWithTtl
from zkv.core.shard.changefeed.records import position_of
from zkv.documents.errors import Code, DocumentError
from zkv.documents.meter import each
from zkv.documents.store.catalogue.catalogue import read_rows
from zkv.documents.store.catalogue.state import StoreState
from zkv.documents.store.change_streams.clock_comparison import compare_clocks, require_reliable_time
from zkv.documents.store.change_streams.last_names import LastNames
from zkv.documents.store.change_streams.options import Scope, history_lost
from zkv.documents.store.change_streams.resume_tokens import ResumeToken
from zkv.documents.store.change_streams.row_events import Event, RowEvents
from zkv.documents.store.change_streams.start_now import present_cursor, start_now
from zkv.documents.store.change_streams.whole_commits import SeenSteps
from zkv.documents.store.changes.cluster_time import (
    is_before,
    is_reading_time,
    is_surely_earlier,
    is_time_of_read,
    wall_ms,
)
from zkv.documents.store.changes.collection_event_notes import Gate, gate_in
from zkv.documents.store.changes.descriptions import DROP, DROP_DATABASE, HOME, RENAME, SHARD, descriptions
from zkv.documents.store.changes.feed import RowFeed, moved
from zkv.documents.store.changes.reused_names import watch_row
from zkv.documents.store.changes.transaction_steps import Step, step_in
from zkv.documents.store.layout import requests
from zkv.documents.store.layout.bson_codec import decode, encode
from zkv.documents.store.layout.collection import Namespace
from zkv.documents.store.layout.keys import (
    CATALOGUE_CHECKPOINTS,
    COLLECTION_ID_BYTES,
    SLASH,
    bucket_prefix_of,
    is_in_root,
    key_group_of,
)
from zkv.documents.store.layout.parallel import OF_MALFORMED_ROWS
from zkv.documents.store.layout.piece_headers import as_bytes
from zkv.documents.store.layout.requests import Steps
from zkv.documents.store.layout.retention_times import KEEP_CHANGES_S
from zkv.errors import HistoryGone, NoSuchTable, ZkvError

_STAMP_BYTES: Final = 8
_FUTURE_MS_MAX: Final = 1_000  # a later time is refused, because the stream would have the events before it
_CANDIDATES: Final = 8  # checkpoints in one request
_TTL_MS: Final = round(KEEP_CHANGES_S * 1_000)


def store_checkpoint(state: StoreState, scope: Scope, prefix: bytes, start: ResumeToken | None = None) -> Steps[None]:
    """Store the present position of a stream with a stamp, unless this process has done so lately.

    Each call also makes the writes of this process take stamps. Nothing is stored after an error, which is ignored, or
    if the watched collection has lost its name. Pass `start` if the present position has just been read.
    """
    clock, name = state.catalogue.clock, _name(scope, is_of_all=not prefix)
    if not clock.begins_checkpoint(name + prefix, state.environment().now_ms):
        return
    with suppress(ZkvError):
        if start is None:
            start = yield from start_now(state, scope, prefix)
            named = (yield from state.catalogue.without_view(Namespace(*scope))) if prefix else None
            if prefix and (named is None or named.id != prefix):  # the stream has yet to reach a drop or a rename
                return
        is_alone = yield from compare_clocks(state)
        value = encode({"prefix": prefix, "cursor": start.cursor, "returned": start.returned, "alone": is_alone})
        key = name + clock.stamp_of_checkpoint(state.environment().now_ms).to_bytes(_STAMP_BYTES, "big")
        watched = [watch_row(prefix, state.environment().now_ms)] if prefix else []
        yield requests.write(
            [PutWithTtl(key, value, _TTL_MS), PutWithTtl(CATALOGUE_CHECKPOINTS, b"", _TTL_MS), *watched]
        )


def learn_of_streams(state: StoreState) -> Steps[None]:
    """Read whether any process has stored a checkpoint of a change stream that has not expired.

    If so, compare the gateways' clocks, and turn on stamps for this process's later writes.
    """
    clock, before_ms = state.catalogue.clock, state.environment().now_ms
    row = (yield from read_rows([CATALOGUE_CHECKPOINTS]))[CATALOGUE_CHECKPOINTS]
    if row is None:
        clock.unwatched_ms = before_ms
    else:
        yield from compare_clocks(state)  # first, so that a clock that cannot be compared begins no stamps
    clock.is_wanted = row is not None or clock.has_checkpoint(state.environment().now_ms)


def start_at(state: StoreState, scope: Scope, stamp: int) -> Steps[ResumeToken]:
    """Find the resume token that corresponds to the time `stamp`. Raises DocumentError if that is not possible."""
    if wall_ms(stamp) > max(state.environment().now_ms, wall_ms(state.catalogue.clock.last)) + _FUTURE_MS_MAX:
        raise DocumentError("startAtOperationTime in the future is not supported", Code.NotImplemented)
    if is_reading_time(stamp):
        raise history_lost(
            "this time says only when an event, a batch or a retry's outcome was read; use a resume token"
        )
    found = yield from _last(_name(scope, is_of_all=True), stamp)
    if scope.collection:
        found += yield from _last(_name(scope, is_of_all=False), stamp)
    if not found:
        raise history_lost("no change stream had run on these collections by that time, so their changes are not kept")
    yield from require_reliable_time(state, stamp)
    _, prefix, cursor, returned = max(found)
    search = _Search(state, scope, stamp, cursor)
    feed, end = RowFeed(prefix, cursor), (yield from present_cursor(state, prefix))
    if decode_cursor(end)[0] != decode_cursor(cursor)[0]:
        raise history_lost("the table of the documents was replaced after that time")
    try:
        while (batch := (yield from feed.batch_before(end))) is not None:
            for change in each(batch.changes):
                yield from search.add(change)
    except HistoryGone as error:
        raise history_lost(f"the changes since that time are no longer kept: {error.what}") from error
    if search.has_untimed:
        raise _untimed()
    if prefix in search.ended:
        raise history_lost(f"no change stream had run on the new collection {scope} by that time")
    returned = encode_cursor(decode_cursor(cursor)[0], moved(returned or cursor, search.start(), max))
    return ResumeToken(cursor, prefix, str(scope), returned if returned != cursor else "")


class _Search:
    """Looks at the changes since a checkpoint, and finds in each bucket where the events from `stamp` on begin.

    `skipped` has, for each bucket, the position after its events before that time. `ended` has the ids of the
    collections that had lost their names by then.
    """

    def __init__(self, state: StoreState, scope: Scope, stamp: int, cursor: str) -> None:
        self.skipped: dict[bytes, bytes] = {}
        self.ended: set[bytes] = set()
        self._cursor = cursor
        self._scope = scope
        self._stamp = stamp
        self._rows = RowEvents()
        self._names = LastNames(state.catalogue, scope)
        self._read: dict[bytes, bytes] = {}  # by bucket, the position after all of its rows so far
        self._reached: set[bytes] = set()  # the buckets with an event from the time on
        self._last_seen: Event | None = None  # an event whose stamp is the time less one increment
        self._resumed: dict[bytes, bytes | None] = {}  # the buckets with such an event, and `skipped` before it
        self._untimed: set[bytes] = set()  # the buckets whose last event has no stamp
        self._before_untimed: dict[bytes, bytes] = {}  # by bucket, `skipped` before such an event that may be later
        self._steps = SeenSteps()  # of the commits with an earlier stamp or none
        self._untimed_steps: list[tuple[int, bytes, bytes]] = []  # commit, bucket and position
        self._renames: list[tuple[int, bytes, bytes]] = []  # stamp, bucket and position
        self._gates: list[tuple[Gate, bytes, bytes]] = []  # in the scope, with the bucket and the position before
        self._skippable: dict[bytes, bytes] = {}  # by bucket, a position before all events that the stream must have
        self._removals: dict[bytes, bytes] = {}  # by bucket, the position after a skipped drop or rename in the scope

    @property
    def has_untimed(self) -> bool:
        """Whether a write without a stamp was seen that could be before the wanted time or after it."""
        return bool(self._untimed)

    def start(self) -> dict[bytes, bytes]:
        """Return `skipped`, moved so that it divides no commit. Raises DocumentError if that repeats a drop or rename.

        A commit without a stamp counts as earlier if one bucket skips it and none must keep it. The stream has each
        other divided commit.
        """
        wanted = dict(self.skipped)
        earlier = [commit for commit, bucket, at in each(self._untimed_steps) if at <= wanted.get(bucket, b"")]
        for bucket, position in self._steps.start_after(earlier).items():
            if wanted.get(bucket, b"") < position <= self._skippable.get(bucket, b""):
                wanted[bucket] = position
        start = self._moved_back(wanted)
        repeats = any(start.get(bucket, b"") < at <= wanted.get(bucket, b"") for bucket, at in self._removals.items())
        if repeats or self._divides_rename(start):
            raise history_lost("a collection was dropped or renamed around that time; use a resume token")
        return start

    def _divides_rename(self, start: dict[bytes, bytes]) -> bool:
        """Whether `start` lies before a rename in one bucket, and after it in another."""
        sides = {(gate.stamp, at < start.get(one, b"")) for gate, one, at in each(self._gates) if gate.is_of_rename}
        return len(sides) > len(dict(sides))

    def _moved_back(self, wanted: dict[bytes, bytes]) -> dict[bytes, bytes]:
        """Return the latest positions up to `wanted` that keep each write that may be later, and all that follows."""
        start, latest = wanted, self._before_untimed
        while True:
            start = {bucket: min(at, latest.get(bucket, at)) for bucket, at in start.items()}
            start = self._steps.start_before({bucket: at for bucket, at in start.items() if at})
            latest = self._continuations(start, wanted)
            if all(start.get(bucket, b"") <= at for bucket, at in latest.items()):
                return start

    def _continuations(self, start: dict[bytes, bytes], wanted: dict[bytes, bytes]) -> dict[bytes, bytes]:
        """Return the positions at which the events after `start` continue in other buckets.

        The events of a bucket continue in its root, and those of a name at the gates of its next collection.
        """
        begun = self._reached | {bucket for bucket, at in wanted.items() if start.get(bucket, b"") < at}
        renames = {stamp for stamp, bucket, at in each(self._renames) if start.get(bucket, b"") < at}
        found: dict[bytes, bytes] = {}
        for gate, bucket, at in each(self._gates):
            has_loss = gate.lost in renames if gate.lost else not begun.isdisjoint(gate.after)
            if has_loss and self._scope.has(gate.names[-1]):
                found.setdefault(bucket, at)
        begun.update(self._resumed)
        return found | {one: b"" for one in start if is_in_root(one) and bucket_prefix_of(one) in begun}

    def add(self, change: Change) -> Steps[None]:
        """Take the next changed row, and move the start of its bucket past each event before the wanted time.

        After the bucket's first event from that time on, its start moves no further. Raises DocumentError if the start
        is ambiguous.
        """
        try:
            yield from self._add(change)
        except (DocumentError, *OF_MALFORMED_ROWS) as error:
            is_decided = isinstance(error, DocumentError) and error.code == Code.ChangeStreamHistoryLost
            if is_decided or not (yield from self._names.is_foreign(change, self._cursor)):
                raise

    def _add(self, change: Change) -> Steps[None]:
        key_group = key_group_of(change.key) + SLASH
        self._read[key_group] = position_of(change.version + 1)
        if (step := step_in(change.key, change.stored)) is not None:
            self._add_step(change, step, key_group)
        else:
            self._steps.add(change, None)
        if (gate := gate_in(change.key, change.stored)) is not None and (yield from self._is_watched(gate, change)):
            self._add_gate(change, gate, key_group)
        for event in self._rows.add(change.key, None if change.stored is None else as_bytes(change.stored)):
            if event.type == RENAME:
                self._renames.append((event.stamp, key_group, self._read[key_group]))
            if self._is_left_out(event, key_group) and key_group not in self._reached:
                self._skip(event, key_group)
            elif 0 < event.stamp < self._stamp and is_time_of_read(self._stamp) and self._ends_stream(event):
                raise history_lost(f"{self._scope} was dropped or renamed around that time; open the stream, then read")
            elif event.stamp:
                self._reached.add(key_group)
            elif key_group not in self._reached and (yield from self._can_concern(event, change)):
                self._add_untimed(key_group)
            if event.stamp in (self._stamp - 1, self._stamp):
                self._before_untimed.pop(key_group, None)
            if key_group in self._untimed and key_group in self._reached:
                raise _untimed()
        if key_group not in self._reached and key_group not in self._resumed:
            self._skippable[key_group] = self._read[key_group]

    def _is_watched(self, gate: Gate, change: Change) -> Steps[bool]:
        """Whether this gate concerns the stream. Its names alone prove nothing, because any app can write them."""
        if not any(map(self._scope.has, gate.names)):
            return False
        then = yield from self._names.at(change, self._cursor)
        last = self._names.listed.get(change.key[:COLLECTION_ID_BYTES])
        return any(name is not None and self._scope.has(name) for name in (then, last))

    def _add_gate(self, change: Change, gate: Gate, key_group: bytes) -> None:
        """Note a gate. Only the first bucket has the event of a rename, so in the others its gate takes that place."""
        self._gates.append((gate, key_group, position_of(change.version)))
        if not gate.is_of_rename or key_group == gate.roots[0] or key_group in self._reached:
            return
        if key_group not in self._resumed and is_before(gate.stamp, self._stamp):
            self.skipped[key_group] = self._read[key_group]
            self._untimed.discard(key_group)
        else:
            self._reached.add(key_group)

    def _add_untimed(self, key_group: bytes) -> None:
        self._untimed.add(key_group)
        if not is_time_of_read(self._stamp):  # a read has seen each skipped write, and so all writes before it
            self._before_untimed.setdefault(key_group, self.skipped.get(key_group, b""))

    def _add_step(self, change: Change, step: Step, key_group: bytes) -> None:
        """Note a step that may be skipped. A step in a document's home has no event, so only its stamp decides."""
        assert isinstance(change.stored, bytes)
        first, _ = next(descriptions(change.stored))
        stamp = first.get("at", 0)
        if stamp < self._stamp:
            self._steps.add(change, step)
        if not stamp:
            self._untimed_steps.append((step.commit, key_group, self._read[key_group]))
        if not stamp or first["type"] != HOME or key_group in self._reached:
            return
        is_last_seen = stamp + 1 == self._stamp
        if is_last_seen:
            self._resumed.setdefault(key_group, self.skipped.get(key_group))
        if is_last_seen or (key_group not in self._resumed and is_before(stamp, self._stamp)):
            self.skipped[key_group] = self._read[key_group]
        else:
            self._reached.add(key_group)

    def _is_left_out(self, event: Event, key_group: bytes) -> bool:
        """Return whether the stream skips this bucket's next event.

        Programs resume one increment after the time of their last event; `_resumed` notes its bucket. The events that
        follow it belong to the stream, although a concurrent write can have an earlier stamp. If several events have
        that time, the program may have seen only some. So the stream then repeats all of them.
        """
        stamp = event.stamp
        if stamp and stamp + 1 == self._stamp:
            self._resumed.setdefault(key_group, self.skipped.get(key_group))
            if self._last_seen is None or _are_one_operation(self._last_seen, event):
                self._last_seen = event
                return True
            self._repeat_resumed()
        return stamp > 0 and key_group not in self._resumed and is_before(stamp, self._stamp)

    def _repeat_resumed(self) -> None:
        """Make the stream repeat the events whose stamp is one increment before the start time.

        Each bucket in `_resumed` then starts before its first such event.
        """
        for key_group, start in self._resumed.items():
            self._reached.add(key_group)
            self.skipped.pop(key_group, None)
            if start is not None:
                self.skipped[key_group] = start

    def _ends_stream(self, event: Event) -> bool:
        """Return whether this event, which has a stamp, drops or renames what the stream watches."""
        scope, record = self._scope, event.record
        if not scope.ends_with(event.type):
            return False
        if event.type == DROP_DATABASE:
            return bool(record["database"] == scope.database)
        return self._names_scope(event)

    def _skip(self, event: Event, key_group: bytes) -> None:
        """Move the start of the stream past an event that is before the wanted time.

        A drop has rows in several buckets, and any of them can make its event. So all of these buckets are moved.
        """
        self._untimed.discard(key_group)
        if event.type in (DROP, RENAME, SHARD) and event.collection:
            self.ended.add(event.collection)
        owners = (event.collection, *event.record.get("collections", ()))
        is_in_one_bucket = event.key or event.is_note or event.type == RENAME
        key_groups = [key_group] if is_in_one_bucket else [one for one in self._read if one.startswith(owners)]
        is_removal = event.type in (DROP, RENAME, SHARD) and self._names_scope(event)
        for one in key_groups:
            if one not in self._reached:
                self.skipped[one] = self._read[one]
                self._untimed.discard(one)
                if event.type in (DROP, SHARD) and not event.is_note:  # its collection has no documents left
                    self._before_untimed.pop(one, None)
                if is_removal:
                    self._removals[one] = self._read[one]

    def _can_concern(self, event: Event, change: Change) -> Steps[bool]:
        if "ns" in event.record:
            return self._names_scope(event)
        name = self._names.listed.get(event.collection) or (yield from self._names.at(change, self._cursor))
        return name is not None and self._scope.has(name)

    def _names_scope(self, event: Event) -> bool:
        return any(self._scope.has(Namespace(**event.record[name])) for name in ("ns", "to") if name in event.record)


def _are_one_operation(first: Event, second: Event) -> bool:
    """Return whether two events with one stamp belong to one transaction, or to one command on a collection.

    A stream one increment later skips all of them, as it skips a whole transaction in MongoDB.
    """
    if "lsid" in first.record:
        return all(first.record.get(name) == second.record.get(name) for name in ("lsid", "txn"))
    return not first.key and not second.key


def _untimed() -> Exception:
    return history_lost("a write around that time has no clusterTime of its own; use a resume token")


def _name(scope: Scope, *, is_of_all: bool) -> bytes:
    """The key prefix of the checkpoints of this scope, or with `is_of_all`, of streams that read the whole table."""
    return CATALOGUE_CHECKPOINTS + (b"\0" if is_of_all else "\0".join(scope).encode()) + b"\0"


def _last(name: bytes, stamp: int) -> Steps[list[tuple[bytes, bytes, str, str]]]:
    """Read the stamp, prefix, cursor and `returned` of the last checkpoint that is surely before `stamp`, if any."""
    end = name + stamp.to_bytes(_STAMP_BYTES, "big") + b"\0"
    while rows := (yield from _checkpoints_before(name, end)):
        for key, one in rows:
            if is_surely_earlier(int.from_bytes(key[-_STAMP_BYTES:]), stamp, was_alone=one.get("alone", False)):
                return [(key[-_STAMP_BYTES:], one["prefix"], one["cursor"], one.get("returned", ""))]
        end = rows[-1][0]
    return []


def _checkpoints_before(name: bytes, end: bytes) -> Steps[list[tuple[bytes, dict[str, Any]]]]:
    """Read the keys and fields of the last few checkpoints before the key `end`, the latest first."""
    try:
        page = yield from requests.first_page(name, end, limit=_CANDIDATES, reverse=True)
    except NoSuchTable:
        return []
    return [(key, decode(value)) for key, _, value in page.rows]
