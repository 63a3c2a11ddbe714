"""Counts requests, bytes and time by owner, in bounded memory."""

from heapq import nlargest
from typing import Final, NamedTuple

import msgspec

OTHERS: Final = "(others)"  # in place of the names that a full ledger has combined
SLICE_S: Final = 5.0
_DROPPED: Final = ("program", "table", "host", "user")  # in the order in which a full ledger gives them up
_RANKED: Final = 3  # the first fields of `Amounts`
_KEPT: Final = 100
_REPORTED: Final = 20


class Source(NamedTuple):
    """What the load is counted by. `protocol` is "zkv" at a node. An empty field is unknown, or does not apply."""

    user: str
    host: str
    program: str
    table: str
    protocol: str


class Amounts(NamedTuple):
    """`size` has the bytes of requests and replies, `busy_s` their time, and `delayed_s` the waits for a rate limit."""

    requests: float = 0
    size: float = 0
    busy_s: float = 0
    delayed_s: float = 0

    def plus(self, other: "Amounts") -> "Amounts":
        """Return the sum of both."""
        return Amounts(self[0] + other[0], self[1] + other[1], self[2] + other[2], self[3] + other[3])


class Load(msgspec.Struct, frozen=True, array_like=True):
    """What one source has recently caused in a second."""

    source: Source
    per_s: Amounts


class Ledger:
    """The sums of the heaviest sources. The others are combined under fewer names, so all totals stay exact.

    A new source is ranked as if it had the most that a removed one can have had (the Space-Saving algorithm). So a
    source with more than 1 / `kept` of the requests, bytes or time is listed, however many light ones there are.
    """

    def __init__(self, kept: int, level: int = 0) -> None:
        self._kept = kept
        self._level = level
        self._sums: dict[Source, Amounts] = {}
        self._credits: dict[Source, Amounts] = {}  # `_removed_max` when each source was added
        self._removed_max = Amounts()
        self._combined: Ledger | None = None

    def add(self, source: Source, amounts: Amounts) -> None:
        """Add to the sums of a source."""
        known = self._sums.get(source)
        if known is not None:
            self._sums[source] = known.plus(amounts)
            return
        self._sums[source], self._credits[source] = amounts, self._removed_max
        if len(self._sums) > (_RANKED + 2) * self._kept and self._level < len(_DROPPED):
            self._combine_light()

    def rows(self) -> list[tuple[Source, Amounts]]:
        """Return all sums."""
        return [*self._sums.items(), *(self._combined.rows() if self._combined is not None else ())]

    def _combine_light(self) -> None:
        ranks = {source: sums.plus(self._credits[source]) for source, sums in self._sums.items()}
        heavy: set[Source] = set()
        for field in range(_RANKED):
            ranked = [(rank[field], source) for source, rank in ranks.items()]
            heavy.update([source for _, source in nlargest(self._kept, ranked)])
        if self._combined is None:
            self._combined = Ledger(self._kept, self._level + 1)
        for source, rank in ranks.items():
            if source not in heavy:
                self._removed_max = Amounts(*map(max, self._removed_max, rank))
                del self._credits[source]
                self._combined.add(source._replace(**{_DROPPED[self._level]: OTHERS}), self._sums.pop(source))


class RecentLoad:
    """The load of one process in the present and the previous slice of time. Its owner adds to `present`."""

    def __init__(self, now_s: float) -> None:
        self.present = Ledger(_KEPT)
        self._previous = Ledger(_KEPT)
        self._present_since_s = self._previous_since_s = now_s

    def advance(self, now_s: float) -> None:
        """Begin a new slice if the present one has lasted SLICE_S."""
        if now_s >= self._present_since_s + SLICE_S:
            self._previous, self.present = self.present, Ledger(_KEPT)
            self._previous_since_s, self._present_since_s = self._present_since_s, now_s

    def report(self, now_s: float) -> list[Load]:
        """Return the rates of the heaviest sources, and of the others combined."""
        both = Ledger(_REPORTED)
        for source, sums in self._previous.rows() + self.present.rows():
            both.add(source, sums)
        seconds = max(now_s - self._previous_since_s, 1.0)
        return [Load(source, Amounts(*[round(one / seconds, 6) for one in sums])) for source, sums in both.rows()]
