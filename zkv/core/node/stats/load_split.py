"""Chooses the key at which a shard is split by load, from samples of its requests and its commits."""

from bisect import bisect_left
from collections.abc import Iterable
from math import ceil
from typing import Final

from zkv.core.formats.app_borders import border_between_apps

ENOUGH: Final = 40  # a smaller sample gives no split key
SIDE_MIN: Final = 0.25  # the smallest part of the sample on either side of a split key
RARE: Final = 0.05  # commits that have a smaller part of the written operations prevent no split


class Commits:
    """A sample of written operations. `spans` has the lowest and the highest key group of each one's commit."""

    def __init__(self, spans: Iterable[tuple[bytes, bytes]] = ()) -> None:
        sampled = list(spans)
        self._count = len(sampled)
        self._lowest = sorted([lowest for lowest, highest in sampled if lowest != highest])
        self._highest = sorted([highest for lowest, highest in sampled if lowest != highest])

    @property
    def joins_groups(self) -> bool:
        """Whether the sample has many commits of several key groups, and they are not rare."""
        return len(self._lowest) >= max(ENOUGH, RARE * self._count)

    def divided_by(self, border: bytes) -> int:
        """How many of the commits would need two phases after a split at this key."""
        return bisect_left(self._lowest, border) - bisect_left(self._highest, border)

    def allows(self, border: bytes) -> bool:
        """Whether at least half of the commits of several key groups keep one phase, or the others are rare.

        Commits of one key group do not count for that half: the claims and acknowledgements of jobs would outnumber
        the transactions that have added them.
        """
        divided = self.divided_by(border)
        return 2 * divided <= len(self._lowest) or divided < RARE * self._count


def load_split_key(keys: list[bytes], commits: Commits, *, has_apps: bool = False) -> bytes:
    """Return a key that leaves each side SIDE_MIN of the sorted sample, and that the commits allow; b"": none does.

    It prefers a key that divides no commit, then a border between apps, and then the key nearest to the middle.
    """
    choices: list[tuple[bool, bool, int, bytes]] = []
    side = max(ceil(SIDE_MIN * len(keys)), 1)
    for place in sorted(range(side, len(keys) - side + 1), key=lambda place: abs(2 * place - len(keys))):
        if keys[place - 1] == keys[place]:
            continue
        between_apps = border_between_apps(keys[place - 1], keys[place]) if has_apps else b""
        border = between_apps or keys[place]
        divides_commits, divides_app = commits.divided_by(border) > 0, has_apps and not between_apps
        if not divides_commits and not divides_app:
            return border
        if commits.allows(border):
            choices.append((divides_commits, divides_app, len(choices), border))
    return min(choices)[3] if choices else b""
