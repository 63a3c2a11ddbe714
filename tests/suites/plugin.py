"""The plugin of pytest that runs one suite: `pytest -p tests.suites.plugin --suite NAME`, as `bin/test` does.

A test is *plain* if it has none of the marks `slow`, `timing` and `release`, and `cluster` only together with `smoke`.

| suite | tests |
|---|---|
| quick | the plain ones, except those that are recorded as long |
| gate | the plain ones, the witnesses, and a turn of the *variants*: the other tests without the mark `release` |
| failed | those that have failed in earlier runs, and have not passed since |
| full | all; a test fails if it lacks a program or package |
"""

import argparse
import re
from collections import Counter, defaultdict
from collections.abc import Generator
from pathlib import Path
from typing import Any

import pytest

from tests.suites import durations, selection, turns
from tests.suites.durations import QUICK, RELEASE, VARIANTS
from tests.suites.machine_lock import machine_lock


def pytest_addoption(parser: pytest.Parser) -> None:
    group = parser.getgroup("suites")
    group.addoption("--suite", choices=("quick", "gate", "failed", "full"), default="quick", help="the suite to run")
    group.addoption("--part", type=_part, default=(1, 1), metavar="K/N", help="run part K of N parts of the suite")
    group.addoption("--record-durations", action="store_true", help="write tests/suites/durations.json")


def _part(text: str) -> tuple[int, int]:
    found = re.fullmatch(r"(\d+)/(\d+)", text)
    if found is None or not 1 <= int(found[1]) <= int(found[2]):
        raise argparse.ArgumentTypeError(f"{text!r} is no part: write 2/4 for the second of four")
    return int(found[1]), int(found[2])


@pytest.hookimpl(wrapper=True, optionalhook=True)
def pytest_xdist_auto_num_workers() -> Generator[None, int, int]:
    """Start one worker more than there are cores, because a test on real processes waits much of the time."""
    return (yield) + 1


@pytest.hookimpl(trylast=True)  # pytest's own hook creates the cache
def pytest_configure(config: pytest.Config) -> None:
    config.pluginmanager.register(Suite(config))
    config.pluginmanager.register(RequiredPrograms(config.option.suite))
    if hasattr(config, "workerinput"):
        config.pluginmanager.register(StaggeredCollection(config.workerinput))
        config.pluginmanager.register(TimingTestsAlone(Path(config.option.basetemp).parent))
        return
    config.pluginmanager.register(FailuresAtOnce(config))
    if config.option.record_durations:
        has_filter = config.option.keyword or config.option.markexpr or any("::" in one for one in config.args)
        if config.option.suite in ("quick", "failed") or has_filter:
            raise pytest.UsageError("--record-durations needs whole files: use --gate or --full, without -k and -m")
        config.pluginmanager.register(DurationRecorder(config))


@pytest.hookimpl(wrapper=True)
def pytest_make_collect_report() -> Generator[None, pytest.CollectReport, pytest.CollectReport]:
    """Refuse a mark that names a case which its test does not have, or that turns a witness off."""
    report = yield
    tests = [one for one in report.result if isinstance(one, pytest.Function)]
    named = {f"{test.originalname}[{case}]" for test in tests for cases in _witness_cases(test) for case in cases}
    witnesses = [test for test in tests if _witness_cases(test)]
    if off := [test.name for test in witnesses if any(map(test.get_closest_marker, ("skip", "xfail")))]:
        report.outcome, report.longrepr = "failed", f"a witness must have no mark `skip` or `xfail`: {off}"
    if missing := named - {test.name for test in tests}:
        report.outcome, report.longrepr = "failed", f"a mark names cases that do not exist: {sorted(missing)}"
    return report


def _file_of(node_id: str) -> str:
    return node_id.partition("::")[0]


def _witness_cases(item: pytest.Item) -> list[list[str]]:
    """Return the cases of each mark that makes the test a witness. A mark without cases stands for all."""
    return [mark.kwargs.get("cases", []) for mark in item.iter_markers() if mark.name in selection.WITNESS_MARKS]


def _is_plain(item: pytest.Item) -> bool:
    return selection.is_plain({mark.name for mark in item.iter_markers()})


def _entry_of(item: pytest.Item) -> str:
    """Return the entry of the recorded durations for a test. The recorder adds short plain tests to QUICK."""
    function, _, case = item.name.removesuffix("]").partition("[")
    is_plain, marks = _is_plain(item), _witness_cases(item)
    if is_plain and item.get_closest_marker("smoke"):
        return QUICK
    if any(case in cases for cases in marks):
        return item.name
    if is_plain or [] in marks:
        return function
    return RELEASE if item.get_closest_marker("release") else VARIANTS


class Suite:
    """Selects and orders the tests. It imports only the files of the suite and part."""

    def __init__(self, config: pytest.Config) -> None:
        self._name, self._root = config.option.suite, config.rootpath
        self._record = durations.load(self._root)
        texts = {file: (self._root / file).read_text() for file in selection.all_files(self._root)}
        self._failed = set(config.cache.get("cache/lastfailed", {})) if self._name == "failed" else set()
        has_turn = self._name == "gate" and not config.option.record_durations
        self._turn = self._choose_turn(texts) if has_turn else []
        self._seconds = self._seconds_of_files(texts)
        number, count = config.option.part
        self._paths = {self._root / file for file in selection.divided(self._seconds, count)[number - 1]}

    def _choose_turn(self, texts: dict[str, str]) -> list[turns.Slice]:
        files = [file for file, text in texts.items() if selection.can_have_variant(text)]
        seconds = {file: self._record.get(file, {}).get(VARIANTS, durations.UNRECORDED_SLOW_S) for file in files}
        return turns.chosen(seconds, turns.changed_files(self._root), turns.commit_of(self._root))

    def _seconds_of_files(self, texts: dict[str, str]) -> dict[str, float]:
        if self._name == "full":
            return durations.seconds_of(self._record, texts)
        if self._name == "failed":
            return durations.seconds_of(self._record, texts.keys() & map(_file_of, self._failed))
        files = [file for file, text in texts.items() if selection.can_have_plain_test(text)]
        if self._name == "quick":
            return {file: durations.quick_seconds(self._record, [file]) for file in files}
        files += [file for file, text in texts.items() if selection.has_witness(text)]
        seconds = durations.seconds_of(self._record, files, without=(VARIANTS, RELEASE))
        for one in self._turn:
            seconds[one.file] = seconds.get(one.file, 0) + one.seconds
        return seconds

    def pytest_ignore_collect(self, collection_path: Path) -> bool | None:
        name = collection_path.name
        return (
            True if name.startswith("test_") and name.endswith(".py") and collection_path not in self._paths else None
        )

    def pytest_collection_modifyitems(self, config: pytest.Config, items: list[pytest.Item]) -> None:
        entries = {item: _entry_of(item) for item in items}
        in_turn = self._in_turn([item for item in items if entries[item] == VARIANTS])
        kept = {item for item in items if item in in_turn or self._always_has(item, entries[item])}
        config.hook.pytest_deselected(items=[item for item in items if item not in kept])
        items[:] = [item for item in items if item in kept]
        for item in items:
            item.user_properties += [("entry", entries[item]), ("is plain", _is_plain(item))]
        self._sort(items)

    def _always_has(self, item: pytest.Item, entry: str) -> bool:
        if self._name == "failed":
            return not self._failed.isdisjoint((item.nodeid, _file_of(item.nodeid)))
        if self._name == "quick":
            return _is_plain(item) and (entry == QUICK or entry not in self._record.get(_file_of(item.nodeid), {}))
        return self._name == "full" or entry not in (VARIANTS, RELEASE)

    def _in_turn(self, variants: list[pytest.Item]) -> set[pytest.Item]:
        of_files = defaultdict(list)
        for item in variants:
            of_files[_file_of(item.nodeid)].append(item)
        return {item for one in self._turn for item in of_files[one.file][one.first :: one.count]}

    def _sort(self, items: list[pytest.Item]) -> None:
        """Order the files from the longest down, and put those with tests that run alone at the end.

        Such a test waits for the current test of each other worker, which is short by then.
        """
        with_timing = {item.path for item in items if item.get_closest_marker("timing")}

        def rank(item: pytest.Item) -> tuple[bool, float, str]:
            file = _file_of(item.nodeid)
            return item.path in with_timing, -self._seconds.get(file, 0), file

        items.sort(key=rank)

    def pytest_terminal_summary(self, terminalreporter: pytest.TerminalReporter) -> None:
        for one in sorted(self._turn):
            if self._root / one.file in self._paths:
                terminalreporter.write_line(f"variants in this turn: {one.file} ({one.first + 1}/{one.count})")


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
    """Turns the skip of a slow witness, or of any test, into a failure, unless no installation could avoid it."""

    def __init__(self, suite: str) -> None:
        self._for_all, self._for_files_of_witnesses = suite == "full", suite != "quick"

    @pytest.hookimpl(wrapper=True, tryfirst=True)
    def pytest_runtest_makereport(self, item: pytest.Item) -> Generator[None, pytest.TestReport, pytest.TestReport]:
        report = yield
        if report.skipped and (self._for_all or not (_is_plain(item) or _entry_of(item) == VARIANTS)):
            self._fail_if_avoidable(report)
        return report

    @pytest.hookimpl(wrapper=True)
    def pytest_make_collect_report(
        self, collector: pytest.Collector
    ) -> Generator[None, pytest.CollectReport, pytest.CollectReport]:
        report = yield
        if report.skipped and (
            self._for_all or (self._for_files_of_witnesses and selection.has_witness(collector.path.read_text()))
        ):
            self._fail_if_avoidable(report)
        return report

    @staticmethod
    def _fail_if_avoidable(report: pytest.TestReport | pytest.CollectReport) -> None:
        if hasattr(report, "wasxfail"):
            return
        _path, _line, message = report.longrepr
        reason = message.removeprefix("Skipped: ")
        if not selection.may_be_skipped(reason):
            report.outcome = "failed"
            report.longrepr = f"{reason}\nThis suite must not skip the test: run bin/install-programs."


class FailuresAtOnce:
    """Prints the name of a test when it fails. The details follow at the end of the run."""

    def __init__(self, config: pytest.Config) -> None:
        self._config = config

    @pytest.hookimpl(trylast=True)
    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        if report.failed:
            self._config.get_terminal_writer().write(f"\nfailed: {report.nodeid}\n", red=True, flush=True)


class DurationRecorder:
    """Adds up the seconds of each entry, and records those of the files that have run."""

    def __init__(self, config: pytest.Config) -> None:
        from tests.suites.witnesses import all_witnesses  # only this run should pay for the import of the mutants

        self._root = config.rootpath
        self._has_all_tests = config.option.suite == "full"
        self._seconds: defaultdict[str, Counter[str]] = defaultdict(Counter)
        self._call_s: Counter[tuple[str, str]] = Counter()  # without fixtures, which the next test may need too
        self._slow = {(one.file, one.name) for one in all_witnesses(self._root) if one.is_slow}

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        properties = dict(report.user_properties)  # empty if the worker has crashed
        file, entry = _file_of(report.nodeid), properties.get("entry", QUICK)
        workers = 3 if "timing" in report.keywords else 1  # on two cores, such a test keeps two more workers waiting
        self._seconds[file][entry] += report.duration * workers
        if report.when == "call":
            self._call_s[file, entry] += report.duration
        if not properties.get("is plain", True):
            self._slow.add((file, entry))

    def pytest_sessionfinish(self, exitstatus: int) -> None:
        if exitstatus not in (pytest.ExitCode.OK, pytest.ExitCode.TESTS_FAILED):
            return
        record = durations.load(self._root)
        scale = durations.scale_to(record, self._seconds)
        for file, measured in self._seconds.items():
            unmeasured = {name: s for name, s in record.get(file, {}).items() if name in (VARIANTS, RELEASE)}
            entries = Counter({VARIANTS: 0} if self._has_all_tests else unmeasured)
            for entry, seconds in measured.items():
                is_short = (file, entry) not in self._slow and self._call_s[file, entry] * scale < durations.LONG_S
                entries[QUICK if is_short else entry] += seconds * scale
            record[file] = entries
        durations.save(self._root, record)
