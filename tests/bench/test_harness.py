"""The harness of the benchmarks: its options, rounds, tables, exit code and processes."""

import json
import sys
from collections.abc import Callable, Sequence
from copy import copy
from importlib import import_module
from pathlib import Path
from types import ModuleType
from typing import Annotated

import pytest

import zkv
from tests.cluster.released_cluster import LAST_RELEASE, extract_release
from tests.processes import is_running
from tools.harness import Bench, Figures
from tools.harness.command import options_of
from tools.harness.results import latencies, medians


def example(
    bench: Bench,
    directory: Path,
    stores: Annotated[Sequence[str], "a help", ("zkv", "postgres")] = ("zkv",),
    rest_s: float | None = None,
    cpu: bool = False,
) -> None: ...


def parsed(line: str) -> dict[str, object]:
    module = ModuleType("tools.example")
    vars(module)["measure"] = example
    return options_of(module, line.split())


class Imports:
    def __init__(self, bench: Bench) -> None:
        pass

    def file_of(self, module: str) -> str | None:
        return import_module(module).__file__


def turns(*figures: Figures) -> Callable[[], Figures]:
    return iter(figures).__next__


@pytest.mark.parametrize("stores", ["postgres,zkv", "postgres zkv", "postgres --stores zkv"])
def test_the_parameters_of_measure_are_the_options(stores: str) -> None:
    assert parsed("here") == {"directory": Path("here")}
    given = parsed(f"here --rest-s 0.5 --cpu --stores {stores}")
    assert given == {"directory": Path("here"), "stores": ["postgres", "zkv"], "rest_s": 0.5, "cpu": True}


@pytest.mark.parametrize("line", ["", "here --stores zkv,etcd", "here --rest-s soon", "here --rounds 1"])
def test_a_wrong_option_is_refused(line: str) -> None:
    with pytest.raises(SystemExit, match="2"):
        parsed(line)


def test_sides_alternate_also_in_the_further_rounds_of_a_quick_row() -> None:
    order: list[str] = []
    Bench().rounds({side: lambda side=side: order.append(side) for side in "ab"}, 3, seconds=60)
    assert "".join(order) == "abba" * 50


def test_the_table_has_the_medians_and_compares_the_sources(capsys: pytest.CaptureFixture[str]) -> None:
    bench, times = Bench(), {"postgres": (2, 1, 30), "zkv@old": (8, 9, 7), "zkv@new": (4, 4, 1)}
    bench.compare("list", {side: turns(*({"ms": ms} for ms in own)) for side, own in times.items()}, 3, means=["ms"])
    assert bench.finish() == 0
    lines = capsys.readouterr().out.splitlines()
    assert {"| ms | postgres | zkv@old | zkv@new |", "| list | 2 | 8 (4.00) | 4 (2.00) |", "| list | zkv | 0.50 |"} < {
        *lines
    }
    assert json.loads(lines[-1])["list"]["postgres"] == {"ms": 2, "mean_ms": 11}


@pytest.mark.parametrize(("last", "code"), [("b", 0), ("c", 1)])
def test_the_answers_of_each_round_must_agree(last: str, code: int) -> None:
    bench, answers = Bench(), {"zkv": ("a", "b"), "postgres": ("a", last)}
    bench.compare("list", {side: turns(*({"ms": 1, "answer": one} for one in own)) for side, own in answers.items()}, 2)
    assert bench.finish() == code


@pytest.mark.parametrize(
    ("criterion", "met", "missed"),
    [("at_most", (1, 1), (2, 1)), ("at_least", (1, 1), (0, 1)), ("none", ([],), ([0],)), ("holds", (True,), (False,))],
)
def test_one_missed_criterion_decides_the_exit_code(criterion: str, met: tuple, missed: tuple) -> None:
    bench, codes = Bench(), []
    for arguments in (met, missed, met):
        getattr(bench, criterion)("it", *arguments)
        codes.append(bench.finish())
    assert codes == [0, 1, 1]


def test_medians_and_latencies() -> None:
    assert medians([{"a": 1}, {"a": 2, "b": 5}]) == {"a": 1.5, "b": 5}
    assert latencies([number / 1_000 for number in range(101)]) == pytest.approx(
        {"p50_ms": 50, "p99_ms": 99, "max_ms": 100}
    )


@pytest.mark.slow
@pytest.mark.skipif(sys.platform != "linux", reason="needs Linux")
def test_a_process_answers_reports_its_failure_and_ends_with_its_scope() -> None:
    bench = Bench()
    with bench.scope():
        remote, failing = bench.process(Imports), bench.process(Imports)
        assert remote.call(Imports.file_of, "zkv") == zkv.__file__
        with pytest.raises(ChildProcessError):
            failing.call(Imports.file_of, "no_such_module")
    assert not is_running(remote.process.pid)


@pytest.mark.slow
@pytest.mark.skipif(sys.platform != "linux", reason="needs Linux")
def test_what_the_process_of_a_source_starts_imports_that_tree(tmp_path: Path) -> None:
    tree, bench = extract_release(LAST_RELEASE, tmp_path), Bench()
    with bench.scope():
        of_tree = bench.process(copy, source=str(tree))  # its object is a bench
        printed = of_tree.call(Bench.output, sys.executable, "-c", "import zkv; print(zkv.__file__)")
    assert Path(printed.strip()) == tree / "zkv/__init__.py"
