"""Computes rates and gains from the turns, and refuses those that do not show the limit of the nodes."""

from typing import Final, NamedTuple

from tools.harness.results import quantile
from tools.scaling.loads import LOADS

MACHINE_MAX: Final = 0.85  # of all cores
CLIENT_MAX: Final = 0.7  # of one core
BUSIEST_MIN: Final = 0.85  # of its share


class Cell(NamedTuple):
    """A load on so many `nodes`, with the callers that a cluster of `callers_of` nodes gets."""

    load: str
    nodes: int
    callers_of: int

    def __str__(self) -> str:
        return f"{self.load} on {self.nodes} nodes with the callers of {self.callers_of}"


class Turn(NamedTuple):
    """One measurement of a cell. `per_s` is the rate times the slow-down, and `messages` are for one operation.

    The others are parts that were used: of the share of the busiest and of the mean node, of all cores of the machine,
    and of one core by the busiest client.
    """

    per_s: float
    busiest: float
    mean: float
    machine: float
    client: float
    messages: float

    def __str__(self) -> str:
        text = " ".join(f"{name}={value:.2f}" for name, value in self._asdict().items())
        return f"{text} REFUSED: {self.refusal}" if self.refusal else text

    @property
    def refusal(self) -> str:
        """Why the turn does not count, or "" if it does."""
        if self.machine > MACHINE_MAX:
            return "the machine was the limit; stop other programs, or raise --slower"
        if self.client > CLIENT_MAX:
            return "a client was the limit; raise --slower"
        return "no node was saturated; raise --slower" if self.busiest < BUSIEST_MIN else ""


Round = dict[Cell, Turn]


def figure(rounds: list[Round], cell: Cell, over: Cell | None = None) -> float | None:
    """Return the median rate of a cell, or of its ratio to another in the same round. None: it is refused."""
    values = []
    for turns in rounds:
        if not turns[cell].refusal and (over is None or not turns[over].refusal):
            values.append(turns[cell].per_s / (1 if over is None else turns[over].per_s))
    return quantile(values, 0.5) if 2 * len(values) > len(rounds) else None


def gain(rounds: list[Round], load: str, nodes: int, first: int, *, same_callers: bool = False) -> float | None:
    """Return the rate of `nodes` over that of `first` nodes."""
    return figure(rounds, Cell(load, nodes, nodes), Cell(load, first, nodes if same_callers else first))


def tables(by_load: dict[str, list[Round]], sizes: list[int]) -> list[list[list[str]]]:
    """Return two tables: the rates and gains, and the rates with tenants over those without."""
    first, *larger = sizes
    rates = [["operations a second", *[f"{nodes} nodes" for nodes in sizes]]]
    rates[0] += [f"{nodes} over {first}{how}" for nodes in larger for how in ("", ", same callers")]
    ratios = [["over an app without tenants", *[f"{nodes} nodes" for nodes in sizes]]]
    for load, rounds in by_load.items():
        title, over = LOADS[load].title, LOADS[load].over
        row = [_shown(figure(rounds, Cell(load, nodes, nodes)), ",.0f") for nodes in sizes]
        row += [_shown(gain(rounds, load, n, first, same_callers=same)) for n in larger for same in (False, True)]
        rates.append([title, *row])
        if over in by_load:
            ratios.append([title, *[_shown(figure(rounds, Cell(load, n, n), Cell(over, n, n))) for n in sizes]])
    return [rates, ratios]


def _shown(value: float | None, form: str = ".2f") -> str:
    return "refused" if value is None else format(float(f"{value:.3g}"), form)
