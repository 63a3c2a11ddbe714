"""Says by positions which events a merge by time has returned, so that `BucketOrder` repeats none.

It has another order within a commit. A cursor alone is too early if a change was returned before another one of
its shard that has a lower version and a later time. The key of that change then gets a range of its own.
"""

from collections.abc import Sequence
from typing import Final

from zkv.core.client.changefeeds.changefeed import Change
from zkv.core.client.changefeeds.cursor import RangePosition, decode_cursor, encode_cursor
from zkv.core.shard.changefeed.records import position_of
from zkv.documents.store.change_streams.merged_feed import MergedFeed
from zkv.documents.store.change_streams.resume_tokens import ResumeToken
from zkv.documents.store.change_streams.row_events import Event
from zkv.documents.store.change_streams.untimed.progress import furthest
from zkv.documents.store.changes.feed import position_at
from zkv.documents.store.layout.keys import DESCRIPTION, INDEXES, SLASH

_FURTHER_RANGES_MAX: Final = 64  # keeps tokens small; beyond it, `BucketOrder` can repeat a part of a commit


class ReturnedRows:
    """Fills in the fields `returned`, `key` and `part` for the tokens of one stream."""

    def __init__(self, feed: MergedFeed, start: ResumeToken) -> None:
        self._feed = feed
        self._ahead: Sequence[RangePosition] = decode_cursor(start.returned)[1] if start.returned else ()

    def add(self, event: Event, change: Change, commit: Sequence[Change]) -> None:
        """Note that the last event of a change is shown, so the user may see its key. `commit` has the change."""
        ranges, rows = self._feed.positions(), [change]
        if not event.key:  # a drop is new if any of its rows is
            earlier = commit[: commit.index(change)]
            rows += [one for one in earlier if one.key.partition(SLASH)[2] in (INDEXES, DESCRIPTION)]
        for row in rows:
            is_ahead = position_at(ranges, row.key) <= position_of(row.version, row.key)
            if is_ahead and len(self._ahead) < len(ranges) + _FURTHER_RANGES_MAX:
                own = RangePosition(row.key, row.key + b"\0", position_of(row.version + 1))
                self._ahead = furthest(self._ahead or ranges, [own, RangePosition(own.end, b"", b"")])

    def complete(self, token: ResumeToken, key: bytes = b"", part: int = 0) -> ResumeToken:
        """Return the token with these fields. Of the present change of `key`, `part` events were returned."""
        returned = cursor = self._feed.cursor()
        if self._ahead:
            ahead = furthest(self._ahead, self._feed.positions())
            returned = encode_cursor(self._feed.table, ahead)
            self._ahead = ahead if returned != cursor else ()
        return token._replace(returned=returned if returned != token.cursor else "", key=key, part=part)
