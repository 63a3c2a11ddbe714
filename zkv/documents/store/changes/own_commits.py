"""Remembers which of a gateway's commits were acknowledged before each of its replies.

A stream from the time of a `ping` begins some seconds earlier, because a lagging shard can give a later write an
earlier time. It need not repeat the commits that are known to precede that reply.
"""

from collections import OrderedDict
from collections.abc import Iterable
from itertools import takewhile
from typing import Final

_TIMES_MAX: Final = 50_000


class OwnCommits:
    """The latest times of commits and replies, in the order in which they happened. It is only a hint.

    It records nothing until a stream has run. No other gateway gives the same inexact times, which have a tag.
    """

    def __init__(self) -> None:
        self.is_wanted = False
        self._times: OrderedDict[int, None] = OrderedDict()

    def add(self, times: Iterable[int]) -> None:
        """Note the times of acknowledged commits, or of a reply. A repeated time keeps its first place."""
        if self.is_wanted:
            self._times.update(dict.fromkeys(times))
            while len(self._times) > _TIMES_MAX:
                self._times.popitem(last=False)

    def before(self, time: int) -> set[int]:
        """Return the times before the first reply with this time, to which a program may have added 1."""
        meant = (time, time - 1)
        if self._times.keys().isdisjoint(meant):
            return set()
        return set(takewhile(lambda one: one not in meant, self._times))
