"""Lets the gateways take turns at a key that is never idle.

A gateway with current rows commits again before another one has loaded them, so the other one could fail for ever.
After a turn, it pauses for the time of a few commits. Turns are short once a conflict has shown another writer.
"""

from collections.abc import Hashable
from dataclasses import dataclass
from math import inf
from typing import Final

from zkv.gateway.redis.protocol import limits

_PAUSE_COMMITS: Final = 8  # another gateway ends a failing attempt, loads the metadata row and its pages, and commits
_PAUSE_S_MAX: Final = 0.5
_KEYS_MAX: Final = 1_000


@dataclass(slots=True)
class _Streak:
    began_s: float
    ended_s: float  # the last commit
    commit_s: float = 0.0  # a moving average
    conflict_s: float = -inf

    @property
    def pause_s(self) -> float:
        return min(_PAUSE_COMMITS * self.commit_s, _PAUSE_S_MAX)


class KeyBackoff:
    """The turns of one gateway, for the keys of commands that have shared a commit."""

    def __init__(self) -> None:
        self.streaks: dict[Hashable, _Streak] = {}

    def pause_s(self, key: Hashable, now_s: float) -> float:
        """How long the next commit of a key in `turns` must wait."""
        streak = self.streaks[key]
        is_shared = now_s - streak.conflict_s < limits.KEY_SHARED_S
        streak_s = max(limits.KEY_STREAK_S, 3 * streak.pause_s) * (1 if is_shared else limits.UNSHARED_STREAKS)
        left_s = streak.ended_s + streak.pause_s - now_s
        if left_s > 0 and now_s - streak.began_s < streak_s:
            return 0.0
        streak.began_s = now_s + max(left_s, 0)
        return max(left_s, 0)

    def committed(self, key: Hashable, began_s: float, now_s: float, *, has_conflicted: bool) -> None:
        """Commands on the key have taken effect."""
        streak = self.streaks.pop(key, None) or _Streak(began_s, now_s)
        self.streaks[key], streak.ended_s = streak, now_s
        if has_conflicted:
            streak.began_s = streak.conflict_s = now_s
        else:
            streak.commit_s += (now_s - began_s - streak.commit_s) / (4 if streak.commit_s else 1)
        if len(self.streaks) > _KEYS_MAX:
            del self.streaks[next(iter(self.streaks))]
