"""How far a change stream has come, as resume tokens.

The rows of an atomic batch can only be understood together. So a stream that ended within one reads it again, and
leaves out what it has returned. Shards are read side by side, so this is a position for each range of keys.
"""

from collections.abc import Sequence

from zkv.core.client.changefeeds.changefeed import Change
from zkv.core.client.changefeeds.cursor import RangePosition, decode_cursor, encode_cursor
from zkv.core.shard.changefeed.records import position_of
from zkv.documents.store.change_streams.resume_tokens import ResumeToken
from zkv.documents.store.change_streams.row_events import Event


class Progress:
    """The position of one stream. `token`: after all changes so far."""

    def __init__(self, start: ResumeToken) -> None:
        self.token = start._replace(is_end=False)
        self._restart: str | Change = start.cursor  # a place between two atomic batches
        self._last: str | Change = start.returned or start.cursor
        self._table, self._returned = decode_cursor(start.returned) if start.returned else (0, ())

    def new_events(self, change: Change, events: Sequence[Event]) -> Sequence[Event]:
        """The events of the change that the stream has not returned before it was resumed."""
        if self._returned and _position(self._returned, change.key) > position_of(change.version, change.key):
            return ()
        if not self.token.part or change.key != self.token.key:
            return events
        part, self.token = self.token.part, self.token._replace(key=b"", part=0)
        return events[part:]

    def after_event(self, change: Change, events_left: int, part: int, *, is_settled: bool) -> ResumeToken:
        """The token after an event of the change. `part`: how many events of the change it makes."""
        if events_left:
            return self._token(_text(self._restart), _text(self._last))._replace(key=change.key, part=part)
        cursor = change.cursor
        return self._token(cursor if is_settled else _text(self._restart), cursor)

    def advance(self, change: Change, *, is_settled: bool) -> None:
        """All events of the change have their tokens."""
        self._last = change
        if is_settled:
            self._restart = change

    def end_batch(self, cursor: str, *, is_settled: bool) -> None:
        """All changes up to the cursor have their events."""
        self._last = cursor
        if is_settled:
            self._restart = cursor
        self.token = self._token(_text(self._restart), cursor)
        if self._returned and not self.token.returned:
            self._returned = ()

    def _token(self, cursor: str, returned: str) -> ResumeToken:
        if self._returned:
            returned = encode_cursor(self._table, _furthest(self._returned, decode_cursor(returned)[1]))
        return self.token._replace(cursor=cursor, returned=returned if returned != cursor else "", key=b"", part=0)


def _text(place: str | Change) -> str:
    return place if isinstance(place, str) else place.cursor


def _position(ranges: Sequence[RangePosition], key: bytes) -> bytes:
    return next(one.position for one in reversed(ranges) if one.start <= key)


def _furthest(some: Sequence[RangePosition], others: Sequence[RangePosition]) -> list[RangePosition]:
    """The later position of each key."""
    starts = sorted({one.start for one in (*some, *others)})
    return [
        RangePosition(start, end, max(_position(some, start), _position(others, start)))
        for start, end in zip(starts, (*starts[1:], b""), strict=True)
    ]
