"""The plots of the tour and of the course."""

import math
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import NamedTuple

from zkv.lab.tour.background_load import RequestRecord
from zkv.lab.tour.ring_model import ModelRing
from zkv.lab.tour.svg import COLOURS, INK, Picture

_WIDTH = 960
_LEFT, _RIGHT, _TOP, _BOTTOM, _GAP = 80, 20, 40, 35, 30  # margins, and the space between panels
_STEP_S = 0.5
_SHADES = ("#8ab8dc", "#b9d5ea")  # light enough for labels on them
_GRID, _RED = "#ddd", "#d62728"
_LABEL_SIZE = 11
_RING_WIDTH, _RADIUS = 240, 78


class _Panel(NamedTuple):
    """A rectangle for values from 0 to `maximum`."""

    left: float
    width: float
    top: float
    height: float
    maximum: float

    def y(self, value: float) -> float:
        return self.top + self.height * (1 - value / self.maximum)

    def columns(self, count: int) -> Iterator[tuple[float, float]]:
        """The middle and the width of each bar."""
        return ((self.left + self.width * (place + 0.5) / count, 0.8 * self.width / count) for place in range(count))


def draw_bars(panels: Mapping[str, Mapping[str, float]], unit: str, path: Path, *, digits: int = 0) -> None:
    """Draw panels of bars side by side with a common scale. Each bar has its value on it, with `digits` decimals."""
    highest = max(value for bars in panels.values() for value in bars.values())
    picture, areas = _side_by_side(list(panels), unit, highest, 340)
    for panel, bars in zip(areas, panels.values(), strict=True):
        for (x, width), (name, value) in zip(panel.columns(len(bars)), bars.items(), strict=True):
            picture.box(x - width / 2, panel.y(value), width, panel.y(0) - panel.y(value), COLOURS[0])
            picture.text(x, panel.y(value) - 9, f"{value:,.{digits}f}", _LABEL_SIZE)
            picture.text(x, panel.y(0) + 15, name)
    picture.save(path)


def draw_stacks(panels: Mapping[str, Mapping[str, Mapping[str, float]]], unit: str, path: Path) -> None:
    """Draw panels of stacked bars side by side with a common scale, with a line at the mean of each panel.

    Each bar is a stack of labelled parts, with the sum above it.
    """
    highest = max(sum(parts.values()) for bars in panels.values() for parts in bars.values())
    picture, areas = _side_by_side(list(panels), unit, highest, 520)
    for panel, bars in zip(areas, panels.values(), strict=True):
        mean_y = panel.y(sum(sum(parts.values()) for parts in bars.values()) / len(bars))
        right = panel.left + panel.width
        picture.line([(panel.left, mean_y), (right, mean_y)], _RED, is_dashed=True)
        picture.line([(right - 70, panel.top + 14), (right - 40, panel.top + 14)], _RED, is_dashed=True)
        picture.text(right, panel.top + 14, "mean", _LABEL_SIZE, "end")
        for (x, width), (name, parts) in zip(panel.columns(len(bars)), bars.items(), strict=True):
            _draw_stack(picture, panel, x, width, parts)
            picture.text(x, panel.y(0) + 15, name)
    picture.save(path)


def _draw_stack(picture: Picture, panel: _Panel, x: float, width: float, parts: Mapping[str, float]) -> None:
    total = 0.0
    for number, (name, value) in enumerate(parts.items()):
        top, height = panel.y(total + value), panel.y(0) - panel.y(value)
        picture.box(x - width / 2, top, width, height, _SHADES[number % 2])
        if height >= _LABEL_SIZE * len(name.splitlines()):
            picture.text(x, top + height / 2, name, _LABEL_SIZE - 1)
        total += value
    picture.text(x, panel.y(total) - 9, f"{total:,.0f}", _LABEL_SIZE)


def draw_timeline(requests: Sequence[RequestRecord], events: Sequence[tuple[float, str]], path: Path) -> None:
    """Draw throughput and highest latency over time, with a vertical line for each event."""
    steps: list[list[RequestRecord]] = [[] for _ in range(max(map(_step_of, requests), default=0) + 1)]
    for request in requests:
        steps[_step_of(request)].append(request)
    end_s = max([len(steps) * _STEP_S, *(at for at, _ in events)])
    picture, width = Picture(_WIDTH, 560), _WIDTH - _LEFT - _RIGHT

    def x(at_s: float) -> float:
        return _LEFT + width * at_s / end_s

    rates = [sum(request.succeeded for request in step) / _STEP_S for step in steps]
    slowest = [max((request.latency_s for request in step), default=0) * 1e3 for step in steps]
    curves = (("successful requests per second", rates, COLOURS[0]), ("slowest request, ms", slowest, COLOURS[1]))
    for number, (unit, values, colour) in enumerate(curves):
        panel = _Panel(_LEFT, width, 20 + 260 * number, 230, _ticks(max(values))[-1])
        _draw_scale(picture, panel, unit)
        corners = [(place + side, value) for place, value in enumerate(values) for side in (0, 1)]
        picture.line([(x(place * _STEP_S), panel.y(value)) for place, value in corners], colour)
    for at_s in (tick for tick in _ticks(end_s) if tick <= end_s):
        picture.text(x(at_s), 524, f"{at_s:g}")
    picture.text(_LEFT + width / 2, 546, "seconds since the start of the load")
    for at_s, what in events:
        picture.line([(x(at_s), 20), (x(at_s), 510)], _RED)
        side = 9 if x(at_s) < _LEFT + 20 else -9  # the effect of an event is to its right
        picture.text(x(at_s) + side, 284, what, _LABEL_SIZE, "end", turn=-90)
    picture.save(path)


def _step_of(request: RequestRecord) -> int:
    return int(request.completed_s / _STEP_S)


def draw_rings(rings: Mapping[str, ModelRing], tokens: Sequence[int], path: Path) -> None:
    """Draw each ring under its title, with arcs in the colours of their nodes, and each node's share of the keys."""
    nodes = next(iter(rings.values())).nodes
    colours = dict(zip(nodes, COLOURS, strict=False))
    picture = Picture(_RING_WIDTH * len(rings), 250 + 22 * len(nodes))
    for number, (title, ring) in enumerate(rings.items()):
        x = _RING_WIDTH * (number + 0.5)
        picture.text(x, 20, title, 15)
        for node, colour in colours.items():
            picture.add(
                "circle",
                transform=f"translate({x:g} 135) rotate(-90)",
                r=_RADIUS,
                fill="none",
                stroke=colour,
                stroke_width=28,
                stroke_dasharray=_dashes(ring, node),
            )
        for place, (node, count) in enumerate(ring.counts(tokens).items()):
            y, share = 250 + 22 * place, count / len(tokens)
            picture.text(x - 42, y, node, 12, "end")
            picture.box(x - 36, y - 7, 110 * share, 14, colours[node])
            picture.text(x - 31 + 110 * share, y, f"{share:.1%}", 12, "start")
    picture.save(path)


def _dashes(ring: ModelRing, node: str) -> str:
    """Return the node's arcs as an SVG dash pattern: the lengths of dashes and gaps, alternating."""
    lengths, start = [0.0], 0.0
    for part, owner in ring.arcs():
        end = round(part * math.tau * _RADIUS, 2)
        if (owner == node) != (len(lengths) % 2 == 1):
            lengths.append(0.0)
        lengths[-1], start = lengths[-1] + end - start, end
    return " ".join(f"{round(length, 2):g}" for length in lengths + [0.0] * (len(lengths) % 2))


def _side_by_side(titles: Sequence[str], unit: str, highest: float, height: int) -> tuple[Picture, list[_Panel]]:
    picture, maximum = Picture(_WIDTH, height), _ticks(highest * 1.08)[-1]
    width = (_WIDTH - _LEFT - _RIGHT + _GAP) / len(titles) - _GAP
    lefts = [_LEFT + number * (width + _GAP) for number in range(len(titles))]
    panels = [_Panel(left, width, _TOP, height - _TOP - _BOTTOM, maximum) for left in lefts]
    for panel, title in zip(panels, titles, strict=True):
        picture.text(panel.left + width / 2, _TOP / 2, title, 15)
        _draw_scale(picture, panel, unit if panel is panels[0] else "")
    return picture, panels


def _draw_scale(picture: Picture, panel: _Panel, unit: str) -> None:
    """Draw the panel's horizontal grid lines. If `unit` is not empty, also draw it and the value of each line."""
    for tick in _ticks(panel.maximum):
        picture.line([(panel.left, panel.y(tick)), (panel.left + panel.width, panel.y(tick))], _GRID if tick else INK)
        picture.text(panel.left - 6, panel.y(tick), f"{tick:,.10g}" if unit else "", 12, "end")
    picture.text(16, panel.top + panel.height / 2, unit, turn=-90)


def _ticks(highest: float) -> list[float]:
    """Return at most eight round numbers for a scale from 0 to at least `highest`, and at least to 1."""
    highest = max(highest, 1)
    power = 10.0 ** math.floor(math.log10(highest / 7))
    step = next(factor * power for factor in (1, 2, 5, 10, 20) if factor * power * 7 >= highest)
    return [number * step for number in range(math.ceil(round(highest / step, 6)) + 1)]
