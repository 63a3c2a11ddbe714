"""Tracks how far a change stream has come, and makes the resume token of each event.

The rows of one atomic batch can only be understood together. So a token has two positions: the cursor before the batch,
from which a resumed stream reads again, and the position up to which it has already returned events. Shards are read
side by side, so each position has a part for each range of keys.
"""

from bisect import bisect_right
from collections.abc import Callable, Iterable, Mapping, Sequence
from operator import itemgetter
from typing import Final

from zkv.core.client.changefeeds.changefeed import Change, FeedRange
from zkv.core.client.changefeeds.cursor import RangePosition, decode_cursor, encode_cursor
from zkv.core.shard.changefeed.records import position_of
from zkv.core.shardmap.partitioner import after_prefix
from zkv.documents.store.change_streams.resume_tokens import ResumeToken
from zkv.documents.store.change_streams.row_events import Event
from zkv.documents.store.changes.feed import cut_at, position_at
from zkv.documents.store.layout.keys import SLASH, key_group_of

_START_OF: Final = itemgetter(0)


class Progress:
    """The position of one stream. `token` is the resume token after the last complete batch of changes.

    Invariant: `_restart` is never within an atomic batch, and never after `_last`, the last change that the stream's
    own feed has passed. `_returned` has the positions up to which events were returned ahead of that feed, before a
    resume or on a detour.
    """

    def __init__(self, start: ResumeToken) -> None:
        self.token = start._replace(is_end=False, commits=(), passed=0, is_merged=False)
        self._restart: str | Change = start.cursor  # a place between two atomic batches
        self._last: str | Change = start.returned or start.cursor
        self._table = decode_cursor(start.cursor)[0]
        self._returned: Sequence[RangePosition] = decode_cursor(start.returned)[1] if start.returned else ()
        self._merged: str | Change = ""  # the last place that `_returned` is known to cover
        self._held: dict[bytes, int] = {}  # the versions of rows, by their keys

    @property
    def restart(self) -> str:
        """The cursor from which a resumed stream would read."""
        return _text(self._restart)

    def is_new(self, change: Change) -> bool:
        """Whether the change is new to the stream, which has passed it neither before a resume nor on a detour."""
        if 0 < change.time < self.token.time - 1:
            return False
        return not self._returned or position_at(self._returned, change.key) <= position_of(change.version, change.key)

    def new_events(self, change: Change, events: Sequence[Event]) -> Sequence[Event]:
        """Return the events of a change. If the resume token lies within them, leave out those before the token.

        They are left out only once, because this call then clears that part of `token`.
        """
        if not self.token.part or change.key != self.token.key or not self.is_new(change):
            return events
        part, self.token = self.token.part, self.token._replace(key=b"", part=0)
        return events[part:]

    def hold(self, change: Change, keys: Iterable[bytes]) -> None:
        """Keep tokens from passing the rows with these keys, and release all rows that were held under other keys.

        Each is `change` or an earlier change, and a row of a drop whose event is not made yet. A resumed stream must
        see it as new, because it can have passed all other rows of the drop before.
        """
        self._held = {key: self._held.get(key, change.version) for key in keys}

    def within(self, change: Change, part: int) -> ResumeToken:
        """The token after the first `part` events of a change that has more events."""
        return self._token(_text(self._restart), _text(self._last))._replace(key=change.key, part=part)

    def after(self, change: Change, *, is_settled: bool) -> ResumeToken:
        """Return the resume token after the last event of the change, without moving the position.

        Unless `is_settled` says that no event is half read, a resumed stream reads again from the last settled change.
        """
        cursor = change.cursor
        return self._token(cursor if is_settled else _text(self._restart), cursor)

    def begin_detour(self) -> str:
        """Record the present position as returned, and return the cursor from which a detour reads."""
        if self._merged is not self._last or not self._returned:
            last = _text(self._last)  # the tokens of the detour need these texts again
            self._restart = last if self._restart is self._last else _text(self._restart)
            self._last = self._merged = last
            ranges = decode_cursor(last)[1]
            self._returned = furthest(self._returned, ranges) if self._returned else ranges
        return _text(self._restart)

    def after_detour(self, change: Change) -> ResumeToken:
        """The token after the last event of a change that a detour has read."""
        return self._token(_text(self._restart), _text(self._last), self._with(change))

    def advance_detour(self, change: Change) -> None:
        """Move past a change of a detour, in its bucket alone, after all of its events have their tokens."""
        self._returned = self._with(change)

    def advance(self, change: Change, *, is_settled: bool) -> None:
        """Move past a change, after all of its events have their tokens.

        `is_settled` says that no event is half read after this change, so that a stream can restart there.
        """
        self._last = change
        if is_settled:
            self._restart = change

    def end_batch(self, cursor: str, *, is_settled: bool) -> None:
        """Move to `cursor` and update `token`, after all changes up to that cursor have made their events."""
        self._last = cursor
        if is_settled:
            self._restart = cursor
        self.token = self._token(_text(self._restart), cursor)
        if self._returned and not self.token.returned:
            self._returned = ()

    def _token(self, cursor: str, returned: str, ahead: Sequence[RangePosition] = ()) -> ResumeToken:
        if ahead := ahead or self._returned:
            if returned is not self._merged:
                ahead = furthest(ahead, decode_cursor(returned)[1])
            returned = encode_cursor(self._table, ahead)
            if self._held:
                held = {key_group_of(key) + SLASH: position_of(version) for key, version in self._held.items()}
                returned = encode_cursor(self._table, moved(returned, held, min))
        return self.token._replace(cursor=cursor, returned=returned if returned != cursor else "")

    def _with(self, change: Change) -> Sequence[RangePosition]:
        """The returned positions, with the bucket of this change moved past the change."""
        start, ranges = key_group_of(change.key) + SLASH, self._returned
        bucket = RangePosition(start, after_prefix(start), position_of(change.version + 1))
        place = bisect_right(ranges, start, key=_START_OF) - 1
        low, high, position = ranges[place]
        if high and high < bucket.end:  # the bucket is cut
            return furthest(ranges, [RangePosition(b"", start, b""), bucket, RangePosition(bucket.end, b"", b"")])
        if position >= bucket.position:
            return ranges
        before = [RangePosition(low, start, position)] if low != start else []
        after = [RangePosition(bucket.end, high, position)] if high != bucket.end else []
        return [*ranges[:place], *before, bucket, *after, *ranges[place + 1 :]]


def _text(place: str | Change) -> str:
    return place if isinstance(place, str) else place.cursor


def furthest(some: Sequence[RangePosition], others: Sequence[RangePosition]) -> list[RangePosition]:
    """Merge two lists of positions, and take the later position for each range of keys. Equal neighbours are joined."""
    first = {start: position for start, _, position in some}
    second = {start: position for start, _, position in others}
    starts: list[bytes] = []
    positions: list[bytes] = []
    one = other = b""
    for start in sorted(first | second):
        one, other = first.get(start, one), second.get(start, other)
        later = one if one > other else other
        if not positions or later != positions[-1]:
            starts.append(start)
            positions.append(later)
    return list(map(RangePosition, starts, [*starts[1:], b""], positions))


def moved(
    cursor: str, positions: Mapping[bytes, bytes], choose: Callable[[bytes, bytes], bytes]
) -> Sequence[RangePosition]:
    """Return the ranges of a cursor, with the keys of each prefix in `positions` moved to that position.

    `choose` is `max` to move only forward, or `min` to move only back.
    """
    ranges = [FeedRange(*one) for one in decode_cursor(cursor)[1]]
    for bucket, position in positions.items():
        first = cut_at(ranges, bucket)
        for one in ranges[first : cut_at(ranges, after_prefix(bucket))]:
            one.position = choose(one.position, position)
    return [RangePosition(one.start, one.end, one.position) for one in ranges]
