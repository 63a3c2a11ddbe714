"""Reads changefeeds: each shard has a request that waits for its next change.

When changes have arrived, the caller gets them, and the request for the next ones leaves at once.
"""

from typing import Final

from zkv.core.client.attempts import NEVER, SubRequest
from zkv.core.client.changefeeds.changefeed import (
    Changefeed,
    ChangePage,
    ChangesRequest,
    ChangeWindow,
    FeedRange,
    needed_keys,
    page_request,
)
from zkv.core.client.changefeeds.start_rounds import StartRounds
from zkv.core.client.request import InnerToken
from zkv.core.client.retry_policy import is_temporary
from zkv.core.client.state import ClientState
from zkv.core.shard.changefeed.messages import CausedChanges, Changes, ChangesBegun
from zkv.core.shard.changefeed.timed_messages import SelectedChanges, TimedChanges
from zkv.core.shard.descriptor import ShardDescriptor
from zkv.core.shardmap.messages import Partitioner, TableInfo
from zkv.errors import InvalidRequest, Timeout, ZkvError

POLL_MS: Final = 10_000
_RETRY_MS: Final = 3_000  # a request after a failed one; if it fails too, the caller gets the error


class Poll(InnerToken):
    """The token of a request to one shard."""

    is_poll = True

    __slots__ = ("feed", "pages", "range", "until")

    def __init__(self, feed: Changefeed, key_range: FeedRange, until: int) -> None:
        super().__init__()
        self.until = until
        self.pages = key_range.pages
        self.feed = feed
        self.range = key_range


class ChangefeedPolls:
    """Runs the changefeeds of one client, with one long poll for each range, and one request for its resolved time.

    `_requests` has the feeds whose callers wait now. After a temporary error, a range is asked once more before the
    caller gets the error.
    """

    def __init__(self, state: ClientState) -> None:
        self._map_cache = state.map_cache
        self._routing = state.routing
        self._results = state.results
        self._requests: dict[Changefeed, ChangesRequest] = {}
        self._due_ms = NEVER  # no request has an earlier deadline

    def submit(self, request: ChangesRequest, now_ms: int) -> None:
        """Start to wait for a feed's changes. If the feed has an open request, end this one with InvalidRequest."""
        feed = request.feed
        if feed in self._requests:
            self._results.complete(request.token, InvalidRequest("another request of this changefeed is in progress"))
            return
        self._requests[feed] = request
        self._due_ms = min(self._due_ms, request.deadline_ms)
        if request.is_start and feed.is_awaited and not any(one.position or one.is_asked for one in feed.ranges):
            feed.rounds = StartRounds(now_ms)
        self._advance(feed, now_ms)

    def next_ms(self) -> int:
        """When `advance` is due, if no reply arrives before."""
        return self._due_ms if self._requests else NEVER

    def advance(self, now_ms: int) -> None:
        """Pass the shards' replies to their feeds, poll again, and end the requests that are ready or late."""
        polls, self._results.polls = self._results.polls, []
        for token, result in polls:
            assert isinstance(token, Poll)
            if token.until:
                token.range.is_resolving = False
            else:
                token.range.is_asked = False
            if token.pages == token.range.pages:
                self._ended(token.feed, token.range, result)
        for feed in dict.fromkeys(token.feed for token, _ in polls if isinstance(token, Poll)):
            self._advance(feed, now_ms)
        if self._due_ms <= now_ms:
            for request in [request for request in self._requests.values() if request.deadline_ms <= now_ms]:
                self._complete(request.feed, self._late(request))
            self._due_ms = min([request.deadline_ms for request in self._requests.values()], default=NEVER)

    def _ended(self, feed: Changefeed, key_range: FeedRange, result: object) -> None:
        if isinstance(result, ChangePage):
            key_range.error = None
            feed.add_page(feed.ranges.index(key_range), result)
        else:
            assert isinstance(result, ZkvError)
            is_first = key_range.error is None and is_temporary(result)
            key_range.error = result
            if not is_first and feed in self._requests:
                self._complete(feed, result)

    def _advance(self, feed: Changefeed, now_ms: int) -> None:
        """Give the waiting caller the changes that have arrived, and ask the shards for the next ones.

        A request that opens the feed ends instead once the positions are known. While no caller waits, nothing is
        asked, because the feed may be abandoned.
        """
        request, table = self._requests.get(feed), self._table(feed.table)
        if request is None:
            return
        self._cut(feed, table)
        for key_range in feed.ranges:
            key_range.is_needed = table is None or _is_needed(feed, key_range, table)
        if request.is_start:
            is_ready = table is not None and all(one.position or not one.is_needed for one in feed.ranges)
            if is_ready and feed.rounds is not None:
                is_ready = _end_round(feed, feed.rounds, now_ms)
        else:
            is_ready = any(key_range.page is not None and feed.is_wanted(key_range) for key_range in feed.ranges)
            is_ready = is_ready or (feed.until > 0 and not any(map(feed.lags, feed.ranges)))
        if is_ready:
            self._complete(feed, feed.take_batch())
        for key_range in list(feed.ranges):
            if (feed.wants_times or feed.rounds is not None) and request.is_start and key_range.position:
                continue  # so the result of the start has no changes
            if key_range.is_needed and key_range.page is None and not key_range.is_resolving:
                if feed.lags(key_range):
                    self._ask(feed, key_range, feed.until, now_ms)
                elif not key_range.is_asked:
                    self._ask(feed, key_range, 0, now_ms)

    def _ask(self, feed: Changefeed, key_range: FeedRange, until: int, now_ms: int) -> None:
        is_retry = key_range.error is not None
        window = ChangeWindow(
            key_range.start,
            key_range.end,
            feed.prefix,
            key_range.position,
            feed.keep_ms,
            feed.table_id,
            is_retry,
            feed.wants_causes,
            feed.rounds,
            feed.wants_times,
            0 if key_range.position else feed.since,
            until,
        )
        if feed.is_resumed and not key_range.position:
            what = "the cursor is of a changefeed with another prefix"
            self._ended(feed, key_range, InvalidRequest(what))
            return
        request = page_request(feed.table, window)
        if until:
            key_range.is_resolving = True
        else:
            key_range.is_asked = True
        request.keeps_headers = feed.headers
        request.token, request.submitted_ms = Poll(feed, key_range, until), now_ms
        request.deadline_ms = now_ms + (_RETRY_MS if is_retry else POLL_MS)
        self._routing.place(SubRequest(request, request.items, request.size), now_ms)

    def _cut(self, feed: Changefeed, table: TableInfo | None) -> None:
        """Split the feed's idle ranges at the borders of the table's shards, so that all shards are asked at once."""
        shard_map = self._map_cache.map
        if table is None or shard_map is None:
            return
        known = {key_range.start for key_range in feed.ranges}
        for start in [info.start for info in shard_map.shards_of(table.table) if info.start not in known]:
            place = next((number for number, key_range in enumerate(feed.ranges) if _is_inside(start, key_range)), None)
            if place is not None:
                feed.ranges.insert(place + 1, feed.ranges[place].cut(start))

    def _table(self, name: str) -> TableInfo | None:
        shard_map = self._map_cache.map
        return shard_map.tables_by_name.get(name) if shard_map is not None else None

    def _late(self, request: ChangesRequest) -> object:
        """Return the result of a request at its deadline, which is normally an empty batch.

        If the last poll of a shard has failed, it is that error. A request that opens the feed gets Timeout.
        """
        feed = request.feed
        errors = [key_range.error for key_range in feed.ranges if key_range.error is not None]
        if errors:
            return errors[0]
        if request.is_start:
            return Timeout("the changefeed could not begin in time")
        return feed.take_batch()

    def _complete(self, feed: Changefeed, result: object) -> None:
        self._results.complete(self._requests.pop(feed).token, result)


def change_page(window: ChangeWindow, reply: Changes, info: ShardDescriptor, partitioner: Partitioner) -> ChangePage:
    """Convert the reply of the shard `info` into a page, which says up to which key it covers the window."""
    high = needed_keys(window, partitioner)[1] if window.prefix else window.end
    end = reply.end if isinstance(reply, TimedChanges) else info.end
    if not end or (high and high <= end):
        end = window.end
    if isinstance(reply, TimedChanges):
        times = (reply.times, reply.resolved, reply.kept_after)
        more = (None, info.start, isinstance(reply, SelectedChanges) and reply.has_more)
        return ChangePage(reply.changes, reply.position, end, info.table, partitioner, b"", True, *times, *more)
    causes = reply.causes if isinstance(reply, CausedChanges) else b""
    begun_in = (info.shard, info.range_version) if isinstance(reply, ChangesBegun) else None
    return ChangePage(reply.changes, reply.position, end, info.table, partitioner, causes, begun_in=begun_in)


def _end_round(feed: Changefeed, rounds: StartRounds, now_ms: int) -> bool:
    """Return whether the feed begins at its positions. If not, clear them for another round (rule 32)."""
    if rounds.is_last:
        feed.rounds = None
        return True
    rounds.begin_next(now_ms)
    for key_range in feed.ranges:
        key_range.position = b""
    return False


def _is_needed(feed: Changefeed, key_range: FeedRange, table: TableInfo) -> bool:
    """Whether the range can have keys with the prefix."""
    low, high = needed_keys(ChangeWindow(key_range.start, key_range.end, feed.prefix, b"", 0, 0), table.partitioner)
    return not high or low < high


def _is_inside(key: bytes, key_range: FeedRange) -> bool:
    """Whether the range can be cut at this key: the key lies inside it, and it has no open request or unread page."""
    return (
        key_range.start < key
        and (not key_range.end or key < key_range.end)
        and not key_range.is_asked
        and not key_range.is_resolving
        and key_range.page is None
    )
