"""Finds where a change stream without a resume token begins: now, or at the time of `startAtOperationTime`.

Both are a seek. Each watched shard gives a position before its changes from that time on, and the stream leaves out the
earlier commits. A commit has one time in all shards, so the stream has it whole or not at all.
"""

from contextlib import suppress
from math import inf
from typing import Final

from zkv.core.client.changefeeds.changefeed import Change, ChangeBatch, Changefeed
from zkv.core.client.changefeeds.cursor import decode_cursor
from zkv.core.client.steps import TimeLimited, Unawaited
from zkv.core.commit_times import LATE_MS, later_by
from zkv.core.formats import tenants
from zkv.core.shard.atomic_batch import PutWithTtl
from zkv.core.shard.changefeed.records import position_of
from zkv.documents.errors import DocumentError
from zkv.documents.meter import each
from zkv.documents.store.catalogue.catalogue import rows_with_prefix
from zkv.documents.store.catalogue.state import StoreState
from zkv.documents.store.change_streams.merged_feed import lacks_times
from zkv.documents.store.change_streams.opened_streams import resolved_before
from zkv.documents.store.change_streams.options import Scope, history_lost
from zkv.documents.store.change_streams.resume_tokens import ResumeToken, collection_in
from zkv.documents.store.change_streams.untimed.start_now import start_without_times
from zkv.documents.store.changes.cluster_time import (
    OF_READ,
    earliest_meant,
    is_commit_time,
    is_reading_time,
    is_stamp,
    marked,
    time_after,
)
from zkv.documents.store.changes.collection_event_notes import gate_in, name_at
from zkv.documents.store.changes.feed import RowFeed, feed_after, position_at, present_position, without_apps
from zkv.documents.store.changes.reused_names import watch_row
from zkv.documents.store.layout import requests
from zkv.documents.store.layout.collection import Collection, Namespace
from zkv.documents.store.layout.keys import CATALOGUE_WATCHED, INDEXES, collection_id_of
from zkv.documents.store.layout.requests import Steps
from zkv.documents.store.layout.retention_times import KEEP_CHANGES_S
from zkv.errors import HistoryGone, NoSuchTable, TableExists, ZkvError

_TTL_MS: Final = round(KEEP_CHANGES_S * 1_000)
_RESOLVE_MS: Final = 2_000  # after this time, a stream repeats events rather than wait for a shard


def wide_prefix(state: StoreState, scope: Scope) -> Steps[bytes]:
    """Return the prefix of all collections that the scope can have: that of its tenant, or b"". Raises NoSuchTenant."""
    return (yield from state.catalogue.site_of(scope.database)).prefix


def started_feed(state: StoreState, prefix: bytes) -> Steps[tuple[Changefeed, str]]:
    """Begin a changefeed now, and return it with its cursor. The table is created if it is missing."""
    while True:
        feed = feed_after(prefix, None)
        with suppress(HistoryGone, NoSuchTable):  # the table is missing, or was replaced meanwhile
            return feed, (yield feed.start_request()).cursor
        with suppress(TableExists):
            yield requests.create_table(state.environment().random)


def start_now(state: StoreState, scope: Scope, prefix: bytes) -> Steps[ResumeToken]:
    """Return a token after all acknowledged writes with this prefix, and before all future ones."""
    while True:
        feed, cursor = yield from started_feed(state, prefix)
        latest = feed.kept_after
        try:
            while feed.is_timed and feed.resolved < latest:  # or a lagging shard could give a write an earlier time
                yield feed.next_request(until=latest)
        except HistoryGone, NoSuchTable:  # the table was replaced meanwhile
            continue
        if not feed.is_timed:
            return (yield from start_without_times(scope, prefix))
        return ResumeToken(cursor, prefix, str(scope), time=time_after(latest))


def start_at(state: StoreState, scope: Scope, time: int) -> Steps[ResumeToken]:
    """Return a token before the commits from this time on. Raises DocumentError if they are not all kept."""
    present = (yield from state.catalogue.current(Namespace(*scope))) if scope.collection else None
    if is_reading_time(time):
        raise history_lost(
            "this time says only when an event, a batch or a retry's outcome was read; "
            "use a resume token, or the time of a find's first reply"
        )
    if is_stamp(time):
        raise history_lost("this time is from a gateway's clock, and not from a commit; use a resume token")
    if token := (yield from _seek_name(state, scope, time, present)):
        return token
    raise history_lost(
        "the changes since that time are not kept: no change stream had run on these collections by then, "
        "or the shards have dropped them"
    )


def unclear_name(scope: Scope) -> DocumentError:
    """Build the error for a drop or rename that may have happened before the start time, or after it."""
    return history_lost(f"{scope} was dropped or renamed around that time; read it again, and begin at that time")


def after_own_commits(state: StoreState, scope: Scope, token: ResumeToken, time: int) -> Steps[ResumeToken]:
    """Move a token that lies before the `time` of a reply to the first commit that may have followed that reply.

    If the gateway had dropped or renamed the watched collection by then, no earlier commit concerns the stream.
    """
    earlier = state.catalogue.clock.own_commits.before(time) if 0 < token.time < time else None
    if not earlier:
        return token
    feed, end_ms = feed_after(token.prefix, token.cursor), state.environment().now_ms + _RESOLVE_MS
    since, last = token.time, max(token.time, marked(time, OF_READ))
    unknown = [last]  # the times from `since` on of the commits that may have followed the reply
    seeks_drop = bool(scope.collection) and not token.collection
    with suppress(HistoryGone):  # the stream reports it
        while state.environment().now_ms < end_ms:
            batch: ChangeBatch = yield TimeLimited(feed.next_request(until=last), _RESOLVE_MS / 1_000)
            changes = without_apps(each(batch.changes), with_tenants=token.has_tenants)
            if lacks_times(feed, changes):
                break
            own = [one for one in changes if seeks_drop and one.time in earlier and one.time < last]
            drops = [time_after(one.time) for one in each(own) if name_at(since, one) == scope.namespace]
            since = max([since, *drops])
            unknown += [one.time for one in changes if one.time not in earlier]
            unknown = [one for one in unknown if one >= since]
            first = min(unknown)
            token = token._replace(time=first if feed.resolved >= first else since)
            if not seeks_drop:
                last = first
            if feed.resolved >= last:
                break
    return token


def register_stream(state: StoreState, scope: Scope, prefix: bytes, *, waits: bool = True) -> Steps[None]:
    """Record that a stream of only this collection runs, unless this process has done so lately. Errors are ignored.

    After a drop or a rename, `start_at` finds the collection by this record. See also `reused_names`.
    A running stream does not wait for the write, because it must not depend on the shard of the catalogue.
    """
    key, now_ms = _watched_key(scope) + prefix, state.environment().now_ms
    if collection_in(prefix) and state.catalogue.clock.is_due(key, now_ms):
        write = requests.write([PutWithTtl(key, b"", _TTL_MS), watch_row(prefix, now_ms)])
        with suppress(ZkvError):
            yield write if waits else Unawaited(write)


def _watched_key(scope: Scope) -> bytes:
    return CATALOGUE_WATCHED + "\0".join(scope).encode() + b"\0"


def _seek_name(state: StoreState, scope: Scope, time: int, present: Collection | None) -> Steps[ResumeToken | None]:
    """Seek in the collection that had the watched name at this time, or else in its tenant or the whole table."""
    wide = yield from wide_prefix(state, scope)
    if present is not None:
        if token := (yield from _seek_unless_resolved(state, scope, time, present)):
            return token
        present = yield from state.catalogue.current(Namespace(*scope))
    if present is not None and (token := (yield from _seek_collection(state, scope, present.id, time, present))):
        return token
    for key, _, _ in (yield from rows_with_prefix(_watched_key(scope) + wide)) if scope.collection else ():
        if token := (yield from _seek_collection(state, scope, key.removeprefix(_watched_key(scope)), time, None)):
            return token
    return (yield from _seek(scope, wide, time))


def _seek_unless_resolved(state: StoreState, scope: Scope, time: int, present: Collection) -> Steps[ResumeToken | None]:
    """Return None once the collection's shards have resolved the time, or a token that does not need that.

    Until the time has come, any collection can get the name. If the whole table refuses the time, it has come in
    another shard. The collection's shards then lag, and the start waits for them, unless it can begin before their lag.
    """
    last = earliest_meant(time) - 1
    if (yield from _is_resolved(state, present.id, last, _RESOLVE_MS)):
        return None
    wide = tenants.data_prefix_of(present.id)
    table = feed_after(wide, None)
    yield table.start_request()  # all shards keep their changes from now on
    if token := (yield from _seek(scope, wide, time)):
        return token
    if table.is_timed:
        if token := (yield from _seek_before_lag(state, scope, time, present)):
            return token
        yield from _is_resolved(state, present.id, last, inf)
    return None


def _seek_before_lag(state: StoreState, scope: Scope, time: int, present: Collection) -> Steps[ResumeToken | None]:
    """Return a token only if it lies at the resolved time of late shards. The stream then has each further drop."""
    token = yield from _seek_collection(state, scope, present.id, time, present)
    if token is None or token.time >= earliest_meant(time):
        return None
    now = yield from state.catalogue.current(Namespace(*scope))  # it shows the drops and renames before the token
    return token if now is not None and (now.id, now.versions) == (present.id, present.versions) else None


def _is_resolved(state: StoreState, prefix: bytes, time: int, wait_ms: float) -> Steps[bool]:
    """Wait until no drop or rename can get a time up to this one. Each writes in all shards of the prefix."""
    feed, end_ms = feed_after(prefix, None), state.environment().now_ms + wait_ms
    with suppress(HistoryGone, NoSuchTable):  # the seek meets that too
        yield feed.start_request()
        while feed.is_timed and max(feed.kept_after, feed.resolved) < time:
            if state.environment().now_ms >= end_ms:
                return False
            yield TimeLimited(feed.next_request(until=time), _RESOLVE_MS / 1_000)
    return True


def _seek(scope: Scope, prefix: bytes, time: int) -> Steps[ResumeToken | None]:
    """Return the token for this time, or None if a shard cannot prove that it has all changes since then.

    From an inexact time, the stream also needs the earlier commits that may have followed the reply with that time.
    """
    needed = time - 1 if is_commit_time(time - 1) else time  # `TimeOrder` can repeat that commit
    first = earliest_meant(time)
    feed = feed_after(prefix, None, since=max(earliest_meant(needed), 1))
    feed.until = max(later_by(time, -LATE_MS), 0) if first < time else 0
    try:
        batch: ChangeBatch = yield feed.start_request()
        if feed.is_timed and feed.resolved < feed.until:
            first = min(first, time_after(feed.resolved))
            feed = feed_after(prefix, None, since=max(first, 1))
            batch = yield feed.start_request()
    except HistoryGone, NoSuchTable:
        return None
    passed = feed.kept_after  # the stream has no commit up to this time
    if first < time:
        before_reply = yield from resolved_before(prefix, time)
        passed = max(passed, before_reply)
        if first <= feed.kept_after < time:  # the missing changes must all have preceded the reply
            needed = before_reply + 1
    if not feed.is_timed or feed.kept_after >= needed:
        return None
    return ResumeToken(batch.cursor, prefix, str(scope), time=max(first, time_after(passed)))


def _seek_collection(
    state: StoreState, scope: Scope, prefix: bytes, time: int, present: Collection | None
) -> Steps[ResumeToken | None]:
    """As `_seek`, but also None unless this collection had the watched name then. Pass `present` if it has it now.

    Each change of the name writes the index row. If that row can be later than the time, the changes show the name.
    Raises DocumentError if an inexact time leaves open which collection had the name.
    """
    token = yield from _seek(scope, prefix, time)
    if token is None:
        return None
    if token.time < earliest_meant(time):  # a late commit can have changed the name
        time = token.time
    ranges = decode_cursor(token.cursor)[1]
    if present is not None and position_of(present.versions[0] + 1) <= position_at(ranges, present.roots[0] + INDEXES):
        return token
    try:
        gain, name = yield from _names_around(token, time)
        had_name = present is not None if name is None else scope.has(name)
        if not had_name:
            return None
        if gain is not None and (yield from _may_end_stream(state, scope, gain, time)):
            raise unclear_name(scope)
    except HistoryGone:
        return None
    return token


def _names_around(token: ResumeToken, time: int) -> Steps[tuple[Change | None, Namespace | None]]:
    """Search the creation, renames and drop of the token's collection. Raises HistoryGone.

    Returns the last of them between the token and `time`, and the name at `time` if a later one shows it.
    """
    last: Change | None = None
    feed, end = RowFeed(token.prefix, token.cursor), (yield from present_position(token.prefix))
    while (batch := (yield from feed.batch_before(end))) is not None:
        for change in each(batch.changes):
            if (name := name_at(time, change)) is not None:
                return last, name
            if name_at(token.time if last is None else last.time, change) is not None:
                last = change
    return last, None


def _may_end_stream(state: StoreState, scope: Scope, gain: Change, time: int) -> Steps[bool]:
    """Whether a drop or rename may have followed the reply with this inexact time, although its own time is earlier.

    `gain` has given the watched name to a collection. If it is a creation, the name's previous collection decides.
    """
    earlier = state.catalogue.clock.own_commits.before(time)
    if gain.time in earlier:
        return False
    if name_at(gain.time, gain) is not None:  # a rename
        return True
    gate = gate_in(gain.key, gain.stored)
    if gate is None or not gate.after:
        return False
    former = yield from _seek(scope, collection_id_of(gate.after[0]), time)
    if former is None:
        return True
    loss, _ = yield from _names_around(former, time)
    return loss is not None and loss.time not in earlier
