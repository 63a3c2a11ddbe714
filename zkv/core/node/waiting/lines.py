"""The lines in which the waiters for a lock or a job take turns. They are only a hint, and are not stored.

A waiter has a place from its first request until it leaves, or until it stays away for `place_ms` after a reply. If the
first waiter stays away, its process may have died with many others. So all must ask again, and the places of the dead
ones end together.
"""

from collections import OrderedDict
from heapq import heappop, heappush

from zkv.core.shard.expiry.visibility import NEVER_MS
from zkv.core.shard.waiting.messages import WaitInLine

_Name = tuple[int, int, bytes]  # shard, range version, line


class Lines:
    """The lines of one node. Each maps the tickets, in order of arrival, to the number of their latest request.

    The owner empties `due`. It has the requests that must not wait as they do, and whether each has become the first.
    The others get a reply without a change.
    """

    def __init__(self) -> None:
        self.due: dict[int, bool] = {}
        self._lines: dict[_Name, OrderedDict[bytes, int]] = {}
        self._unanswered: dict[tuple[_Name, bytes], list[int]] = {}  # several calls of one owner share a ticket
        self._ends: list[tuple[int, int, _Name, bytes]] = []  # heap of (time, number, name, ticket)

    def enter(self, group: WaitInLine, number: int) -> bool:
        """Give the request the place of its ticket, or else the last one. Return whether that is the first."""
        line = self._lines.setdefault(_name(group), OrderedDict())
        line[group.ticket] = number
        self._unanswered.setdefault((_name(group), group.ticket), []).append(number)
        return next(iter(line)) == group.ticket

    def answered(self, group: WaitInLine, number: int, now_ms: int) -> None:
        """Let the place of this request end unless another request follows in time."""
        place = _name(group), group.ticket
        heappush(self._ends, (now_ms + group.place_ms, number, *place))
        self._unanswered[place].remove(number)
        if not self._unanswered[place]:
            del self._unanswered[place]

    def leave(self, group: WaitInLine) -> None:
        """End the place of the ticket, and its requests that still wait."""
        line = self._lines.get(_name(group))
        if line is not None and group.ticket in line and self._remove(_name(group), group.ticket) and line:
            self.due[next(iter(line.values()))] = True

    def expire(self, now_ms: int) -> None:
        """End the places of the waiters that have stayed away."""
        stalled: dict[_Name, OrderedDict[bytes, int]] = {}
        while self._ends and self._ends[0][0] <= now_ms:
            _, number, name, ticket = heappop(self._ends)
            line = self._lines.get(name)
            if line is not None and line.get(ticket) == number and self._remove(name, ticket):
                stalled[name] = line
        for rest in stalled.values():
            self.due.update(dict.fromkeys(rest.values(), False))

    def next_ms(self) -> int:
        """When `expire` is due."""
        return self._ends[0][0] if self._ends else NEVER_MS

    def _remove(self, name: _Name, ticket: bytes) -> bool:
        """Remove a place, and return whether it was the first."""
        line = self._lines[name]
        was_first = next(iter(line)) == ticket
        del line[ticket]
        self.due.update(dict.fromkeys(self._unanswered.get((name, ticket), ()), False))
        if not line:
            del self._lines[name]
        return was_first


def _name(group: WaitInLine) -> _Name:
    return group.shard, group.range_version, group.line
