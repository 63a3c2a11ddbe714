"""The results of a benchmark: its figures, their medians over alternating rounds, their table, and its criteria."""

import json
import statistics
import time
from collections.abc import Callable, Collection, Mapping, Sequence
from typing import Any, Final

from zkv.lab.bench.rounds import alternating

Figures = dict[str, Any]  # by name; a table shows the first one
ANSWER: Final = "answer"  # among the figures of a turn, it is what all sides must agree on
_ROUNDS_MAX: Final = 100


class Results:
    """Prints each figure and criterion when it is known. `figures` has the recorded ones, by row and side."""

    def __init__(self) -> None:
        self.figures: dict[str, dict[str, Figures]] = {}
        self._tables: list[Sequence[Sequence[str]]] = []
        self._began_s = time.monotonic()
        self._missed = 0

    def log(self, text: str) -> None:
        """Print a line with the time since the start."""
        print(f"{time.monotonic() - self._began_s:7.1f} s  {text}", flush=True)

    def holds(self, what: str, is_met: object) -> None:
        """Judge a criterion."""
        self._missed += not is_met
        self.log(f"{'holds ' if is_met else 'MISSED'}  {what}")

    def at_most(self, what: str, found: float, bound: float) -> None:
        """`found` must not be above `bound`."""
        self.holds(f"{what}: {shown(found)} (at most {shown(bound)})", found <= bound)

    def at_least(self, what: str, found: float, bound: float) -> None:
        """`found` must not be below `bound`."""
        self.holds(f"{what}: {shown(found)} (at least {shown(bound)})", found >= bound)

    def none(self, what: str, found: Collection[object]) -> None:
        """`found` must be empty."""
        self.holds(f"{what}: {'; '.join(map(str, found)) or 'none'}", not found)

    def record(self, row: str, figures: Figures, side: str = "zkv") -> None:
        """Keep the figures of one cell of the table."""
        self.figures.setdefault(row, {})[side] = figures
        self.log("  ".join([f"{row}, {side}:", *(f"{name} {shown(value)}" for name, value in figures.items())]))

    def rounds[T](self, sides: Mapping[str, Callable[[], T]], count: int, seconds: float = 0) -> dict[str, list[T]]:
        """Give each side a turn in each of `count` rounds, or in more until `seconds` have passed."""
        end_s, turns = time.monotonic() + seconds, alternating(sides, count)
        while time.monotonic() < end_s and count < _ROUNDS_MAX:
            order = dict(reversed([*sides.items()])) if count % 2 else sides
            for side, (turn,) in alternating(order, 1).items():
                turns[side].append(turn)
            count += 1
        return turns

    def compare(
        self,
        row: str,
        sides: Mapping[str, Callable[[], Figures]],
        rounds: int,
        *,
        seconds: float = 0,
        means: Sequence[str] = (),
    ) -> dict[str, Figures]:
        """Measure the sides in alternating rounds. Record and return their medians, and the means of some figures."""
        turns = self.rounds(sides, rounds, seconds)
        for one_round in zip(*turns.values(), strict=True):
            answers = {side: turn.pop(ANSWER, None) for side, turn in zip(turns, one_round, strict=True)}
            if len(set(answers.values())) > 1:
                self.holds(f"{row}: the answers agree: {answers}", False)
        for side, own in turns.items():
            averaged = {f"mean_{name}": statistics.fmean(turn[name] for turn in own) for name in means}
            self.record(row, medians(own) | averaged, side)
        return self.figures.get(row, {})

    def sort_rows(self) -> None:
        """Put first the rows in which a side has the highest multiple of the first side's figure."""
        self.figures = dict(sorted(self.figures.items(), key=lambda row: -max(_multiples(row[1]).values(), default=0)))

    def add_table(self, rows: Sequence[Sequence[str]]) -> None:
        """Keep a table for the end. Its first row has the headings."""
        self._tables.append(rows)

    def finish(self) -> int:
        """Print the tables, and the figures as a last line of JSON. Return the exit code."""
        for head, *rows in (*_tables_of(self.figures), _changes(self.figures), *self._tables):
            if rows:
                print("", *(f"| {' | '.join(row)} |" for row in (head, ["---"] * len(head), *rows)), sep="\n")
        if self.figures:
            print(f"\n{json.dumps(self.figures)}")
        return 1 if self._missed else 0


def quantile(values: Collection[float], share: float) -> float:
    """Return the value below which this share of the values lies. Between two values, it is interpolated."""
    ordered, (place, part) = sorted(values), divmod(share * (len(values) - 1), 1)
    low = ordered[int(place)]
    return low + part * (ordered[int(place) + 1] - low) if part else low


def medians(turns: Sequence[Figures]) -> Figures:
    """Return the median of each figure, among the turns that have it."""
    names = dict.fromkeys(name for turn in turns for name in turn)
    return {name: quantile([turn[name] for turn in turns if name in turn], 0.5) for name in names}


def latencies(times_s: Collection[float]) -> Figures:
    """Return the median, the 99th percentile and the maximum of these times, in ms. All are 0 without a time."""
    shares = {"p50_ms": 0.5, "p99_ms": 0.99, "max_ms": 1}
    return {name: 1_000 * quantile(times_s or [0], share) for name, share in shares.items()}


def shown(value: object) -> str:
    """Return the text of a figure. A float below 100 has three significant digits."""
    if not isinstance(value, int | float):
        return str(value)
    return f"{value:,.0f}" if abs(value) >= 100 else f"{value:.3g}"


def _first(figures: Figures) -> float:
    return float(next(iter(figures.values())))


def _multiples(sides: dict[str, Figures]) -> dict[str, float]:
    (_, base), *others = sides.items()
    return {side: _first(figures) / _first(base) for side, figures in others if _first(base)}


def _tables_of(figures: dict[str, dict[str, Figures]]) -> list[list[list[str]]]:
    """Rows with the same first figure share a table. In brackets is the multiple of the row's first side."""
    by_unit: dict[str, dict[str, dict[str, str]]] = {}
    for row, sides in figures.items():
        brackets = {side: f" ({multiple:.2f})" for side, multiple in _multiples(sides).items()}
        cells = {side: shown(_first(own)) + brackets.get(side, "") for side, own in sides.items()}
        by_unit.setdefault(next(name for own in sides.values() for name in own), {})[row] = cells
    tables = []
    for unit, rows in by_unit.items():
        columns = dict.fromkeys(side for cells in rows.values() for side in cells)
        body = [[row, *(cells.get(side, "") for side in columns)] for row, cells in rows.items()]
        tables.append([[unit, *columns], *body])
    return tables


def _changes(figures: dict[str, dict[str, Figures]]) -> list[list[str]]:
    """For each side that several trees of zkv have, compare the last tree with the first. The highest is first."""
    by_side: dict[tuple[str, str], dict[str, Figures]] = {}
    for row, sides in figures.items():
        for side, own in sides.items():
            by_side.setdefault((row, side.partition("@")[0]), {})[side] = own
    changes = [([*found.values()][-1], *cell) for cell, trees in by_side.items() if (found := _multiples(trees))]
    rows = [[row, side, f"{multiple:.2f}"] for multiple, row, side in sorted(changes, reverse=True)]
    return [["row", "side", "the last source over the first"], *rows]
