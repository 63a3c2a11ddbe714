"""The benchmark of scaling runs each load, and shows capacities relative to the smallest cluster."""

import subprocess
import sys
from pathlib import Path
from xml.etree import ElementTree

import pytest

from tools.scaling import plot
from tools.scaling.loads import LOADS


def test_table_and_plot_show_the_gain(tmp_path: Path) -> None:
    capacities = {"hot": {3: 30_000.0, 12: 30_000.0}, "put": {3: 10_020.0, 12: 25_000.0}}
    assert plot.table(capacities, [3, 12]).splitlines()[-1] == "| put | 10,000 | 25,000 | 2.5 |"
    plot.draw(capacities, [3, 12], tmp_path / "plot.svg")
    texts = [element.text for element in ElementTree.parse(tmp_path / "plot.svg").getroot() if element.text]
    assert texts[-3:] == ["ideal: 4.0", "put: 2.5", "hot: 1.0"]


@pytest.mark.release
@pytest.mark.cluster
@pytest.mark.skipif(sys.platform != "linux", reason="needs Linux")
def test_each_load_runs() -> None:
    words = f"-m tools.scaling --nodes 3 --runs 1 --seconds 0.2 --quiet 1 --adapt 0.1 --loads {' '.join(LOADS)}"
    printed = subprocess.check_output([sys.executable, *words.split()], cwd=Path(__file__).parents[2], text=True)
    assert [load.title for load in LOADS.values() if f"| {load.title} |" not in printed] == []
