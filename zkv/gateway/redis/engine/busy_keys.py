"""Lets the gateways take turns at a key that is never idle.

A gateway with current rows commits again before another one has loaded them, so the other one could fail for ever.
After a turn, it pauses for the time of a few commits. Turns are short once a conflict has shown another writer.
"""

from collections.abc import Hashable
from dataclasses import dataclass
from math import inf
from typing import Final

from zkv.gateway.redis.protocol import limits

_PAUSE_COMMITS: Final = 8  # another gateway ends a failing attempt, loads the head row and its pages, and commits
_PAUSE_S_MAX: Final = 0.5
_KEYS_MAX: Final = 1_000


@dataclass(slots=True)
class _Turn:
    began_s: float
    ended_s: float  # the last commit
    commit_s: float = 0.0  # a moving average
    conflict_s: float = -inf

    @property
    def pause_s(self) -> float:
        return min(_PAUSE_COMMITS * self.commit_s, _PAUSE_S_MAX)


class BusyKeys:
    """The turns of one gateway, for the keys of commands that have shared a commit."""

    def __init__(self) -> None:
        self.turns: dict[Hashable, _Turn] = {}

    def pause_s(self, key: Hashable, now_s: float) -> float:
        """How long the next commit of a key in `turns` must wait."""
        turn = self.turns[key]
        is_shared = now_s - turn.conflict_s < limits.KEY_SHARED_S
        turn_s = max(limits.KEY_TURN_S, 3 * turn.pause_s) * (1 if is_shared else limits.LONE_TURNS)
        left_s = turn.ended_s + turn.pause_s - now_s
        if left_s > 0 and now_s - turn.began_s < turn_s:
            return 0.0
        turn.began_s = now_s + max(left_s, 0)
        return max(left_s, 0)

    def committed(self, key: Hashable, began_s: float, now_s: float, *, has_conflicted: bool) -> None:
        """Commands on the key have taken effect."""
        turn = self.turns.pop(key, None) or _Turn(began_s, now_s)
        self.turns[key], turn.ended_s = turn, now_s
        if has_conflicted:
            turn.began_s = turn.conflict_s = now_s
        else:
            turn.commit_s += (now_s - began_s - turn.commit_s) / (4 if turn.commit_s else 1)
        if len(self.turns) > _KEYS_MAX:
            del self.turns[next(iter(self.turns))]
