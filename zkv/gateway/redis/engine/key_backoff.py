"""Makes a gateway pause its commits on a key that is never idle, so that other gateways can write the key too.

A gateway that has the current rows commits again before another gateway has loaded them, so the other one could fail
for ever. After a streak of commits without a break, the first gateway therefore backs off for the time of a few
commits. Streaks are shorter once a conflict has shown that there is another writer.
"""

from collections.abc import Hashable
from dataclasses import dataclass
from math import inf
from typing import Final

from zkv.gateway.redis.protocol import limits

# A pause lasts so many commits: another gateway must end a failing attempt, load the rows, and commit.
_PAUSE_COMMITS: Final = 8
_PAUSE_S_MAX: Final = 0.5
_KEYS_MAX: Final = 1_000


@dataclass(slots=True)
class _Streak:
    """The commits of this gateway on one key since its last break."""

    began_s: float
    ended_s: float  # the end of the last commit
    commit_s: float = 0.0  # the duration of a commit, as a moving average
    conflict_s: float = -inf

    @property
    def pause_s(self) -> float:
        return min(_PAUSE_COMMITS * self.commit_s, _PAUSE_S_MAX)


class KeyBackoff:
    """Decides when this gateway must pause before its next commit on a busy key.

    `streaks` has the busy keys: those on which commands of several clients have recently shared a commit.
    """

    def __init__(self) -> None:
        self.streaks: dict[Hashable, _Streak] = {}

    def pause_s(self, key: Hashable, now_s: float) -> float:
        """Return how long the next commit on a key in `streaks` must wait. After a pause, a new streak begins."""
        streak = self.streaks[key]
        is_shared = now_s - streak.conflict_s < limits.KEY_SHARED_S
        streak_s = max(limits.KEY_STREAK_S, 3 * streak.pause_s) * (1 if is_shared else limits.UNSHARED_STREAKS)
        left_s = streak.ended_s + streak.pause_s - now_s
        if left_s > 0 and now_s - streak.began_s < streak_s:
            return 0.0
        streak.began_s = now_s + max(left_s, 0)
        return max(left_s, 0)

    def committed(self, key: Hashable, began_s: float, now_s: float, *, has_conflicted: bool) -> None:
        """Record a commit on the key. A conflict begins a new streak, and shows that the key has another writer."""
        streak = self.streaks.pop(key, None) or _Streak(began_s, now_s)
        self.streaks[key], streak.ended_s = streak, now_s
        if has_conflicted:
            streak.began_s = streak.conflict_s = now_s
        else:
            streak.commit_s += (now_s - began_s - streak.commit_s) / (4 if streak.commit_s else 1)
        if len(self.streaks) > _KEYS_MAX:
            del self.streaks[next(iter(self.streaks))]
