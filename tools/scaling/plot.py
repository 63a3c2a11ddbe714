"""Shows capacity by nodes as a table and as a plot. Both take operations a second, by load and number of nodes."""

import itertools
import math
from pathlib import Path
from typing import Final

from zkv.lab.tour.svg import COLOURS, INK, Picture

Capacities = dict[str, dict[int, float]]

_LEFT: Final = 60
_RIGHT: Final = 480
_TOP: Final = 50
_BOTTOM: Final = 330


def table(capacities: Capacities, sizes: list[int]) -> str:
    """Return a table in Markdown. `sizes` has the numbers of nodes, in ascending order."""
    lines = [f"| operations a second | {' | '.join(f'{nodes} nodes' for nodes in sizes)} | gain |"]
    lines.append("|---" * (len(sizes) + 2) + "|")
    for title, rates in capacities.items():
        cells = " | ".join(f"{round(rates[nodes], -2):,.0f}" for nodes in sizes)
        lines.append(f"| {title} | {cells} | {rates[sizes[-1]] / rates[sizes[0]]:.1f} |")
    return "\n".join(lines)


def draw(capacities: Capacities, sizes: list[int], path: Path) -> None:
    """Write an SVG file with each load's capacity, relative to that of the smallest cluster."""
    first, last = sizes[0], sizes[-1]
    gains = {"ideal": [nodes / first for nodes in sizes]}
    gains |= {title: [rates[nodes] / rates[first] for nodes in sizes] for title, rates in capacities.items()}
    highest = math.ceil(max(map(max, gains.values())))

    def point(nodes: int, gain: float) -> tuple[float, float]:
        return _LEFT + (_RIGHT - _LEFT) * nodes / last, _BOTTOM - (_BOTTOM - _TOP) * gain / highest

    picture = Picture(760, 380)
    picture.text(380, 20, "Capacity by nodes, derived from CPU time on one machine", 15)
    picture.text(20, (_TOP + _BOTTOM) / 2, f"capacity relative to {first} nodes", turn=-90)
    picture.text((_LEFT + _RIGHT) / 2, _BOTTOM + 35, "nodes")
    for gain in range(highest + 1):
        picture.line([point(0, gain), point(last, gain)], "#ddd")
        picture.text(_LEFT - 12, point(0, gain)[1], str(gain))
    for nodes in sizes:
        picture.text(point(nodes, 0)[0], _BOTTOM + 15, str(nodes))
    colours = dict(zip(capacities, itertools.cycle(COLOURS)))
    for place, title in enumerate(sorted(gains, key=lambda title: -gains[title][-1])):
        y = _TOP + 20 * place
        for points in (list(map(point, sizes, gains[title])), [(_RIGHT + 20.0, y), (_RIGHT + 44.0, y)]):
            picture.line(list(points), colours.get(title, INK), is_dashed=title not in colours)
        picture.text(_RIGHT + 50, y, f"{title}: {gains[title][-1]:.1f}", anchor="start")
    picture.save(path)
