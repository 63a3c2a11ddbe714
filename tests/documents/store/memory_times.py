"""The commit times of a MemoryStore."""

from collections.abc import Callable

from zkv.core.client.changefeeds.changefeed import ChangePage
from zkv.core.client.seen_time import SeenTime
from zkv.core.commit_times import commit_time_after, time_at
from zkv.errors import HistoryGone
from zkv.net import machine

_REACHED_MS = 1_000  # a poll takes no time here, so it reaches a time of the near future at once


class MemoryTimes:
    """One clock for all shards and clients. `wall_ms` returns the cluster's time of day."""

    def __init__(self) -> None:
        self.seen = SeenTime()
        self.wall_ms: Callable[[], int] = lambda: int(machine.wall_s() * 1_000)
        self.last = 0  # the time of the last commit
        self.of_versions: dict[int, tuple[int, int]] = {}  # the time and the last version of each one's commit
        self.kept: list[tuple[bytes, bytes, int, int]] = []  # start, end, and the version and time of their first watch

    def advance(self) -> None:
        """Follow the time of day and the client's read time."""
        self.seen.note(max(time_at(self.wall_ms()), self.seen.read_time))

    def commit(self, versions: range) -> None:
        """Give these versions the next time."""
        self.last = commit_time_after(self.seen.highest, 1)
        self.seen.note(self.last)
        self.of_versions |= dict.fromkeys(versions, (self.last, versions.stop - 1))

    def keep(self, start: bytes, end: bytes, version: int) -> None:
        """Let the shard with these keys keep its changes after this version, unless it keeps them already."""
        if self._first_mark(start) is None:
            self.kept.append((start, end, version, self.seen.highest))

    def seek(self, key: bytes, since: int) -> tuple[int, int]:
        """Return a version before the changes from `since` on, and its time. As a shard's, it is a little early."""
        first = self._first_mark(key)
        if first is None:
            raise HistoryGone("the shard has kept no changes")
        marks = sorted({(last, time) for time, last in self.of_versions.values() if time < since})
        return max([first, *marks[:-2]])

    def added_to(self, page: ChangePage, last_version: int, until: int) -> ChangePage:
        """Return the page with its times. It has the changes up to `last_version`."""
        if until <= time_at(self.wall_ms() + _REACHED_MS):
            self.seen.note(until)
        later = [time for version, (time, _) in self.of_versions.items() if version > last_version]
        times = tuple(self.of_versions.get(version, (0, version)) for _, version, _ in page.changes)
        return page._replace(is_timed=True, times=times, resolved=later[0] - 1 if later else self.seen.highest)

    def _first_mark(self, key: bytes) -> tuple[int, int] | None:
        return next((one[2:] for one in self.kept if one[0] <= key and (not one[1] or key < one[1])), None)
