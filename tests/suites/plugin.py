"""The plugin of pytest that runs one suite: `pytest -p tests.suites.plugin --suite NAME`, as `bin/test` does.

| suite | tests |
|---|---|
| quick | those without the markers `slow`, `timing` and `release`; one with `cluster` only if it also has `smoke` |
| promises | the other tests of the files that guard a promise |
| full | all; a test fails if it lacks a program or package |
"""

import argparse
import re
from collections import Counter
from collections.abc import Generator
from pathlib import Path
from typing import Any

import pytest

from tests.suites import durations, selection
from tests.suites.machine_lock import machine_lock

_FILES_OF_SUITE = {
    "quick": selection.files_of_quick_tests,
    "promises": selection.files_of_promises,
    "full": selection.all_files,
}


def pytest_addoption(parser: pytest.Parser) -> None:
    group = parser.getgroup("suites")
    group.addoption("--suite", choices=_FILES_OF_SUITE, default="quick", help="the suite to run")
    group.addoption("--part", type=_part, default=(1, 1), metavar="K/N", help="run part K of N parts of the suite")
    group.addoption("--record-durations", action="store_true", help="record the durations that balance the parts")


def _part(text: str) -> tuple[int, int]:
    found = re.fullmatch(r"(\d+)/(\d+)", text)
    if found is None or not 1 <= int(found[1]) <= int(found[2]):
        raise argparse.ArgumentTypeError(f"{text!r} is no part: write 2/4 for the second of four")
    return int(found[1]), int(found[2])


@pytest.hookimpl(wrapper=True, optionalhook=True)
def pytest_xdist_auto_num_workers() -> Generator[None, int, int]:
    """Start one worker more than there are cores, because a test on real processes waits much of the time."""
    return (yield) + 1


def pytest_configure(config: pytest.Config) -> None:
    config.pluginmanager.register(Suite(config))
    if config.option.suite == "full":
        config.pluginmanager.register(RequiredPrograms())
    if hasattr(config, "workerinput"):
        config.pluginmanager.register(StaggeredCollection(config.workerinput))
        config.pluginmanager.register(TimingTestsAlone(Path(config.option.basetemp).parent))
    elif config.option.record_durations:
        if config.option.suite != "full" or config.option.keyword or config.option.markexpr:
            raise pytest.UsageError("--record-durations needs whole files: use it with --full, and without -k and -m")
        config.pluginmanager.register(DurationRecorder())


def _file_of(node_id: str) -> str:
    return node_id.partition("::")[0]


class Suite:
    """Selects and orders the tests. It imports only the files of the suite and part."""

    def __init__(self, config: pytest.Config) -> None:
        self._name = config.option.suite
        self._root = config.rootpath
        self._seconds = durations.seconds_of(_FILES_OF_SUITE[self._name](self._root))
        number, count = config.option.part
        self._paths = {self._root / file for file in selection.divided(self._seconds, count)[number - 1]}

    def pytest_ignore_collect(self, collection_path: Path) -> bool | None:
        return True if collection_path.match("test_*.py") and collection_path not in self._paths else None

    def pytest_collection_modifyitems(self, config: pytest.Config, items: list[pytest.Item]) -> None:
        config.hook.pytest_deselected(items=[item for item in items if not self._has(item)])
        items[:] = [item for item in items if self._has(item)]
        items.sort(key=lambda item: item.path)  # each worker has collected the files in another order
        if self._name != "quick":
            self._sort(items)

    def _has(self, item: pytest.Item) -> bool:
        is_quick = selection.is_quick({marker.name for marker in item.iter_markers()})
        is_promise = not is_quick and item.nodeid not in selection.ONLY_IN_FULL_SUITE
        return {"quick": is_quick, "promises": is_promise, "full": True}[self._name]

    def _sort(self, items: list[pytest.Item]) -> None:
        """Order the files: those with tests that run alone, then the short ones, then the rest from the longest down.

        A test that runs alone waits for the current test of each other worker, so no long one may have begun.
        """
        with_timing = {item.path for item in items if item.get_closest_marker("timing")}

        def rank(item: pytest.Item) -> tuple[bool, bool, float]:
            seconds = self._seconds.get(_file_of(item.nodeid), 0)
            return item.path not in with_timing, seconds >= durations.RECORDED_FROM_S, -seconds

        items.sort(key=rank)


class StaggeredCollection:
    """Makes each worker begin its collection at another folder.

    Every worker imports every file. In a new checkout, most of that time goes into compiling the files. Workers that
    begin at different places use each other's bytecode, where otherwise all would compile the same file at once.
    """

    def __init__(self, worker: dict[str, Any]) -> None:
        self._share = int(worker["workerid"].removeprefix("gw")) / worker["workercount"]

    @pytest.hookimpl(wrapper=True)
    def pytest_make_collect_report(
        self, collector: pytest.Collector
    ) -> Generator[None, pytest.CollectReport, pytest.CollectReport]:
        report = yield
        if isinstance(collector, pytest.Directory):
            first = int(len(report.result) * self._share)
            report.result = report.result[first:] + report.result[:first]
        return report


class TimingTestsAlone:
    """Makes the other workers pause while one runs a test with the marker `timing`."""

    def __init__(self, directory: Path) -> None:
        self._directory = directory

    @pytest.hookimpl(wrapper=True, tryfirst=True)  # the wait does not count towards the time limit of the test
    def pytest_runtest_protocol(self, item: pytest.Item) -> Generator[None, object, object]:
        with machine_lock(self._directory, alone=item.get_closest_marker("timing") is not None):
            return (yield)


class RequiredPrograms:
    """Turns a skip into a failure, unless no installation could have avoided it."""

    @pytest.hookimpl(wrapper=True, tryfirst=True)
    def pytest_runtest_makereport(self) -> Generator[None, pytest.TestReport, pytest.TestReport]:
        report = yield
        self._fail_if_avoidable(report)
        return report

    @pytest.hookimpl(wrapper=True)
    def pytest_make_collect_report(self) -> Generator[None, pytest.CollectReport, pytest.CollectReport]:
        report = yield
        self._fail_if_avoidable(report)
        return report

    @staticmethod
    def _fail_if_avoidable(report: pytest.TestReport | pytest.CollectReport) -> None:
        if not report.skipped or hasattr(report, "wasxfail"):
            return
        _path, _line, message = report.longrepr
        reason = message.removeprefix("Skipped: ")
        if not selection.may_be_skipped(reason):
            report.outcome = "failed"
            report.longrepr = f"{reason}\nThe full suite needs every program and package: run bin/install-programs."


class DurationRecorder:
    """Adds up the time of each file, and records it at the end of the run."""

    def __init__(self) -> None:
        self._seconds: Counter[str] = Counter()

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        workers = 3 if "timing" in report.keywords else 1  # on two cores, such a test keeps two more workers waiting
        self._seconds[_file_of(report.nodeid)] += report.duration * workers

    def pytest_sessionfinish(self) -> None:
        durations.record(self._seconds, selection.all_files())
