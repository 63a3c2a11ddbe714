"""Draws the gain of each load over the number of nodes."""

import itertools
import math
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Final

from zkv.lab.tour.svg import COLOURS, INK, Picture

_LEFT: Final = 60
_RIGHT: Final = 480
_TOP: Final = 50
_BOTTOM: Final = 330


def draw(measured: Mapping[str, Sequence[float | None]], sizes: list[int], path: Path) -> None:
    """Write an SVG file with each load's gain at each of the ascending `sizes`. A load with a None is left out."""
    first, last = sizes[0], sizes[-1]
    gains = {"ideal": [nodes / first for nodes in sizes]}
    gains |= {title: [one or 0.0 for one in own] for title, own in measured.items() if None not in own}
    highest = math.ceil(max(map(max, gains.values())))

    def point(nodes: int, gain: float) -> tuple[float, float]:
        return _LEFT + (_RIGHT - _LEFT) * nodes / last, _BOTTOM - (_BOTTOM - _TOP) * gain / highest

    picture = Picture(780, 380)
    picture.text(380, 20, "Rate of saturated nodes, with callers that grow with the nodes", 15)
    picture.text(20, (_TOP + _BOTTOM) / 2, f"rate relative to {first} nodes", turn=-90)
    picture.text((_LEFT + _RIGHT) / 2, _BOTTOM + 35, "nodes")
    for gain in range(highest + 1):
        picture.line([point(0, gain), point(last, gain)], "#ddd")
        picture.text(_LEFT - 12, point(0, gain)[1], str(gain))
    for nodes in sizes:
        picture.text(point(nodes, 0)[0], _BOTTOM + 15, str(nodes))
    colours = dict(zip(measured, itertools.cycle(COLOURS)))
    for place, title in enumerate(sorted(gains, key=lambda title: -gains[title][-1])):
        y = _TOP + 20 * place
        for points in (list(map(point, sizes, gains[title])), [(_RIGHT + 20.0, y), (_RIGHT + 44.0, y)]):
            picture.line(list(points), colours.get(title, INK), is_dashed=title not in colours)
        picture.text(_RIGHT + 50, y, f"{title}: {gains[title][-1]:.1f}", anchor="start")
    picture.save(path)
