"""Follows collections for a copy that is refreshed on demand, and cuts their changes at one moment (rule 96).

    follower = Follower(keep_s=3_600, kinds=b"d")
    yield from follower.follow([collection_id])
    ...  # scan the collection
    changes = yield from follower.refresh()

A refresh first makes a *pass*: it asks each shard for its changes up to the present. So it has each commit that was
acknowledged before. The latest of their times is the cut. Only a shard that is not resolved that far is asked again.

A refresh without changes or of one shard needs no tick. After a refresh of several shards, their leaders log a tick
every 250 ms for 30 s. If one collection in one shard has no change and no prepared write, the leader replies from its
index by key group (rule 36), and reads no history.
"""

from bisect import bisect_left, bisect_right
from collections.abc import Iterable
from dataclasses import dataclass, replace
from math import inf
from operator import attrgetter
from typing import Final

from zkv.core.client.changefeeds.changefeed import Change, ChangePage, ChangeWindow, page_request
from zkv.core.client.request import Request
from zkv.core.client.steps import Steps, TimeLimited, Together
from zkv.core.commit_times import is_partial
from zkv.core.formats.documents import DOCUMENTS
from zkv.core.shard.changefeed.timed_messages import Wanted
from zkv.errors import ZkvError

HELD_BYTES_MAX = 8 * 1024 * 1024
ROUND_TRIPS_MAX: Final = 5  # of one refresh of a follower with limits
_CHANGE_BYTES: Final = 200  # of the Python objects of a change


@dataclass(slots=True, eq=False)
class _Range:
    """The keys [start, end), of which those with `prefixes` are followed. Without any, it has no position."""

    start: bytes
    end: bytes
    prefixes: tuple[bytes, ...] = ()
    position: bytes = b""
    resolved: int = 0
    is_present: bool = False  # in the present pass


class Follower:
    """The position of one copy in the changes of the table `documents`. No request is in flight between two calls.

    - `kinds` has the letters of the wanted rows of collections; b"": all. Rows of catalogues are always returned.
    - `is_current`: the changes that `refresh` has returned so far end at a cut. `time` is that of its last commit.
    - `timeout_s` replaces the client's timeout for each round trip, and `held_bytes` replaces HELD_BYTES_MAX. With one
      of these limits, a refresh makes at most ROUND_TRIPS_MAX round trips.

    Only one call may run at a time. A call that fails or is abandoned loses nothing, and can be repeated.
    HistoryGone is final: changes of the followed keys were dropped.
    """

    def __init__(
        self, *, keep_s: float, kinds: bytes = b"", timeout_s: float | None = None, held_bytes: int | None = None
    ) -> None:
        self.is_current = False
        self.time = 0
        self._keep_ms = round(keep_s * 1_000)
        self._kinds = kinds
        self._timeout_s = timeout_s
        self._held_bytes_max = HELD_BYTES_MAX if held_bytes is None else held_bytes
        self._round_trips_max = inf if timeout_s is None and held_bytes is None else ROUND_TRIPS_MAX
        self._table = 0
        self._ranges = [_Range(b"", b"")]
        self._followed: list[_Range] = []  # those with prefixes
        self._held: list[Change] = []
        self._held_bytes = 0
        self._latest = 0  # the latest time of a change that has arrived
        self._has_news = False  # a change is not part of the last cut
        self._has_partial = False

    @property
    def is_spread(self) -> bool:
        """Whether the followed keys can be in several shards."""
        return len(self._followed) > 1

    def follow(self, prefixes: Iterable[bytes]) -> Steps[None]:
        """Follow the keys with these prefixes, and no others.

        Afterwards, each commit on them is seen by a scan, or is returned by a refresh, or both.
        """
        wanted: list[bytes] = []
        for prefix in sorted(prefixes):
            if not wanted or not prefix.startswith(wanted[-1]):
                wanted.append(prefix)
        for one in self._ranges:
            _narrow(one, tuple(wanted))
        self._followed = [one for one in self._ranges if one.prefixes]
        # If the key is followed again, this change would come after a scan, and without the changes in between.
        self._held = [one for one in self._held if one.key.startswith(tuple(wanted))]
        self._held_bytes = _bytes_of(self._held)
        while new := [one for one in self._followed if not one.position]:
            yield from self._read(new, 0)

    def refresh(self) -> Steps[list[Change]]:
        """Return the next changes in the order of their times, up to a cut after all commits that precede this call.

        If they take too much memory or too many round trips, return the first ones of each key, and leave `is_current`
        false.
        """
        self.is_current = False
        cut, round_trips = self._latest, 0
        self._begin_pass()
        while self._held_bytes < self._held_bytes_max:
            if behind := [one for one in self._followed if not one.is_present]:
                until = 0
            elif self._has_partial:  # the other parts of its transaction can have any time, but the next pass has them
                self._begin_pass()
                continue
            elif self._has_news and (behind := [one for one in self._followed if one.resolved < cut]):
                until = cut
            else:
                self.is_current, self.time = True, cut
                taken = self._take(cut) if self._held else []
                self._has_news = bool(self._held)
                return taken
            if round_trips == self._round_trips_max:
                break
            round_trips += 1
            yield from self._read(behind, until)
            cut = until or self._latest
        return self._take(self._latest)

    def _begin_pass(self) -> None:
        self._has_partial = False
        for one in self._followed:
            one.is_present = False

    def _take(self, time: int) -> list[Change]:
        taken = sorted([one for one in self._held if one.time <= time], key=attrgetter("time"))
        self._held = [one for one in self._held if one.time > time]
        self._held_bytes = _bytes_of(self._held)
        return taken

    def _read(self, ranges: list[_Range], until: int) -> Steps[None]:
        """Ask the first shard of each range for one page, and keep the replies also if another shard fails."""
        is_alone = len(ranges) == 1
        step = self._request(ranges[0], until) if is_alone else Together([self._request(one, until) for one in ranges])
        answer = yield step if self._timeout_s is None else TimeLimited(step, self._timeout_s)
        if is_alone:
            self._add(ranges[0], answer, is_of_pass=not until)
            return
        for one, page in zip(ranges, answer, strict=True):
            if isinstance(page, ChangePage):
                self._add(one, page, is_of_pass=not until)
        for page in answer:
            if isinstance(page, ZkvError):
                raise page

    def _request(self, one: _Range, until: int) -> Request[ChangePage]:
        wanted = Wanted(one.prefixes, self._kinds, len(self._followed) > 1)
        place = (max(one.start, one.prefixes[0]), one.end, b"", one.position)
        window = ChangeWindow(*place, self._keep_ms, self._table, wants_times=True, until=until, wanted=wanted)
        request = page_request(DOCUMENTS, window)
        request.keeps_headers = True
        return request

    def _add(self, one: _Range, page: ChangePage, *, is_of_pass: bool) -> None:
        """Narrow the range to the keys that the page covers, and continue after the page."""
        if page.end != one.end:
            rest = replace(one, start=page.end)
            one.end = page.end
            _narrow(rest, one.prefixes)
            _narrow(one, one.prefixes)
            self._ranges.insert(self._ranges.index(one) + 1, rest)
            self._followed = [one for one in self._ranges if one.prefixes]
        if page.start > one.start:
            self._ranges.insert(self._ranges.index(one), _Range(one.start, page.start))
            one.start = page.start
        if one.position:  # otherwise `resolved` has another meaning
            one.resolved = max(one.resolved, page.resolved)
            one.is_present = one.is_present or (is_of_pass and not page.has_more)
        one.position, self._table = page.position, page.table
        if page.changes:
            self._hold(page)

    def _hold(self, page: ChangePage) -> None:
        changes = [Change(row, page.table, (), 0, b"") for row in page.changes]
        for change, (time, last) in zip(changes, page.times, strict=True):
            change.time, change.last = time, last
            self._latest = max(self._latest, time)
            self._has_partial = self._has_partial or not time or is_partial(time)
        self._has_news = True
        self._held += changes
        self._held_bytes += _bytes_of(changes)


def _narrow(one: _Range, prefixes: tuple[bytes, ...]) -> None:
    """Give the range those of the sorted prefixes that its keys can have."""
    one.prefixes, one.resolved = _reaching(prefixes, one), 0
    if not one.prefixes:
        one.position = b""


def _reaching(prefixes: tuple[bytes, ...], one: _Range) -> tuple[bytes, ...]:
    first = bisect_right(prefixes, one.start)
    if first and one.start.startswith(prefixes[first - 1]):
        first -= 1
    return prefixes[first : bisect_left(prefixes, one.end) if one.end else len(prefixes)]


def _bytes_of(changes: list[Change]) -> int:
    return sum([_CHANGE_BYTES + len(change.key) + change.size for change in changes])
