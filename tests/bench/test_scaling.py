"""The benchmark of scaling slows nodes evenly, compares turns of one round, and refuses what shows another limit."""

import subprocess
import sys
from pathlib import Path
from xml.etree import ElementTree

import pytest

from tools.scaling import plot
from tools.scaling.loads import LOADS
from tools.scaling.results import Cell, Round, Turn, tables
from tools.scaling.slowed import Budget

SATURATED = Turn(per_s=0, busiest=1.0, mean=1.0, machine=0.5, client=0.1, messages=1)


def round_of(speed: float, **changed: float) -> Round:
    """A round on a machine of this speed. `changed` applies to the tenants on twelve nodes."""
    rates = {"orders": (100, 150, 150), "tenant_orders": (90, 150, 300)}
    turns = {
        Cell(load, *pair): SATURATED._replace(per_s=speed * rate)
        for load, own in rates.items()
        for pair, rate in zip([(3, 3), (3, 12), (12, 12)], own, strict=True)
    }
    large = Cell("tenant_orders", 12, 12)
    return turns | {large: turns[large]._replace(**changed)}


def lines_of(*rounds: Round) -> list[str]:
    found = tables({"orders": [*rounds], "tenant_orders": [*rounds]}, [3, 12])
    return [f"| {' | '.join(row)} |" for table in found for row in table]


def test_gains_compare_the_turns_of_one_round() -> None:
    lines = lines_of(round_of(1), round_of(10), round_of(20))
    assert lines[1:3] == [
        "| orders without tenants | 1,000 | 1,500 | 1.50 | 1.00 |",
        "| orders of 1,000 tenants | 900 | 3,000 | 3.33 | 2.00 |",
    ]
    assert lines[-1] == "| orders of 1,000 tenants | 0.90 | 2.00 |"


@pytest.mark.parametrize("limit", [{"machine": 0.95}, {"client": 0.9}, {"busiest": 0.5}])
def test_a_figure_is_refused_unless_the_nodes_were_the_limit_in_most_rounds(limit: dict[str, float]) -> None:
    limited = round_of(1, **limit)
    assert (
        lines_of(limited, limited, round_of(1))[2] == "| orders of 1,000 tenants | 90 | refused | refused | refused |"
    )
    assert lines_of(limited, round_of(1), round_of(1)) == lines_of(round_of(1))


def test_a_busy_node_gets_its_share_and_saves_nothing_while_idle() -> None:
    budget, cpu_s, now_s = Budget(0, 0), 0.0, 100.0
    assert budget.sleep_s(0.1, cpu_s, now_s) == 0
    for _ in range(1_000):
        cpu_s, now_s = cpu_s + 0.001, now_s + 0.001
        now_s += budget.sleep_s(0.1, cpu_s, now_s)
    assert cpu_s / (now_s - 100) == pytest.approx(0.1, rel=0.01)
    assert budget.sleep_s(0, cpu_s + 1, now_s + 1) == 0


def test_the_plot_shows_the_gains_that_are_not_refused(tmp_path: Path) -> None:
    plot.draw({"hot": [1, 1], "put": [1, 2.5], "get": [1, None]}, [3, 12], tmp_path / "plot.svg")
    texts = [element.text for element in ElementTree.parse(tmp_path / "plot.svg").getroot() if element.text]
    assert texts[-3:] == ["ideal: 4.0", "put: 2.5", "hot: 1.0"]


@pytest.mark.release
@pytest.mark.cluster
@pytest.mark.interpreted  # compiled nodes cannot be slowed down
@pytest.mark.skipif(sys.platform != "linux", reason="needs Linux")
def test_each_load_runs() -> None:
    words = f"-m tools.scaling --nodes 3 --rounds 1 --seconds 0.2 --slower 4 --quiet 1 --loads {' '.join(LOADS)}"
    command, root = [sys.executable, *words.split()], Path(__file__).parents[2]
    printed = subprocess.run(command, cwd=root, text=True, stdout=subprocess.PIPE, check=False).stdout
    assert [load.title for load in LOADS.values() if f"| {load.title} |" not in printed] == []
    missed = [line for line in printed.splitlines() if "MISSED" in line and "refused figures" not in line]
    assert missed == [], "only a busy machine may refuse figures"
