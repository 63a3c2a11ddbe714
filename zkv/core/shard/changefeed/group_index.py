"""An index of a shard's kept changes by key group, so that a feed of one collection reads only its own (rule 36).

It is in the memory of a leader whose shard has such a feed. No entry depends on it.

For each key group, it has the runs of versions that changed it. It gets each new change, and grows backwards over the
kept ones in steps. Until it reaches a feed's position, that feed reads all changes. A write wakes only the waiting
requests of its key groups.
"""

from array import array
from bisect import bisect_left, bisect_right, insort
from collections.abc import Iterable, Iterator
from heapq import merge
from typing import Final

from zkv.core.shard.changefeed.selection import Selection, group_of

Run = tuple[int, int]  # the first and the last of consecutive versions
_FEW_GROUPS: Final = 64


class GroupIndex:
    """For each key group, the runs of versions that have changed it.

    Invariant: it has each change of the main sequence with a version above `after`.
    """

    def __init__(self, counter: int) -> None:
        self.after = counter
        self._begun = counter
        self._groups: list[bytes] = []  # sorted
        self._runs: dict[bytes, array[int]] = {}  # the first and the last version of each run, in their order
        self._latest: dict[bytes, int] = {}  # the last version of each group since `_begun`, in their order

    def add(self, group: bytes, first: int, last: int) -> None:
        """Add the shard's newest changes, which have the versions from `first` to `last`."""
        runs = self._runs.get(group)
        if runs is None:
            self._add_group(group, first, last)
        elif runs[-1] + 1 >= first:
            runs[-1] = last
        else:
            runs.extend((first, last))
        self._latest.pop(group, None)
        self._latest[group] = last

    def add_earlier(self, changes: Iterable[tuple[bytes, int]], after: int) -> None:
        """Add the groups and versions of all changes between `after` and `self.after`, the newest first."""
        for group, version in changes:
            runs = self._runs.get(group)
            if runs is None:
                self._add_group(group, version, version)
            elif runs[0] - 1 <= version:
                runs[0] = version
            else:
                runs[:0] = array("Q", (version, version))
        self.after = after

    def drop(self, version: int) -> None:
        """Forget the runs that end at this version or earlier."""
        for group, runs in list(self._runs.items()):
            if runs[-1] <= version:
                del self._runs[group]
                self._latest.pop(group, None)
            elif runs[1] <= version:
                del runs[: bisect_right(runs, version) & ~1]
        self._groups = [group for group in self._groups if group in self._runs]
        self.after = max(self.after, version)

    def changed_after(self, version: int) -> list[bytes]:
        """Return the groups with a later change. The index must have existed at this version."""
        found = []
        for group in reversed(self._latest):
            if self._latest[group] <= version:
                break
            found.append(group)
        return found

    def runs_from(self, version: int, selection: Selection) -> Iterator[Run]:
        """Return the runs of the selection's groups that reach this version, in the order of their beginnings."""
        places = selection.places_in(self._groups)
        if version > self._begun and sum(map(len, places)) > _FEW_GROUPS:
            groups = self.changed_after(version - 1)
        else:
            groups = [self._groups[place] for span in places for place in span]
        changed = [self._runs[one] for one in groups if self._runs[one][-1] >= version and selection.meets(one)]
        return iter(merge(*[_runs_from(runs, version) for runs in changed]))

    def spares(self, start: bytes, end: bytes, version: int) -> bool:
        """Whether a look at a few groups shows that the keys [start, end) have no change from this version on."""
        first, last = bisect_left(self._groups, group_of(start)), bisect_left(self._groups, end)
        if version <= self.after or not end or last - first > _FEW_GROUPS:
            return False
        return not [group for group in self._groups[first:last] if self._runs[group][-1] >= version]

    def last_changes(self, version: int) -> list[tuple[bytes, int]]:
        """Return each group that has a change up to this version, with the last such change."""
        found = []
        for group, runs in self._runs.items():
            if place := bisect_right(runs, version):
                found.append((group, version if place % 2 else runs[place - 1]))
        return found

    def _add_group(self, group: bytes, first: int, last: int) -> None:
        self._runs[group] = array("Q", (first, last))
        insort(self._groups, group)


def _runs_from(runs: "array[int]", version: int) -> Iterator[Run]:
    for place in range(bisect_left(runs, version) & ~1, len(runs), 2):
        yield runs[place], runs[place + 1]
