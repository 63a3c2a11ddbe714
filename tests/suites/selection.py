"""Which tests belong to a suite or to one of its parts, and which of them the full suite may skip."""

import re
import shutil
import sys
from collections.abc import Collection, Mapping
from pathlib import Path

ROOT = Path(__file__).parents[2]

_NEVER_QUICK = frozenset({"slow", "timing", "release"})
_MARKERS_OF_FILE = re.compile(r"^pytestmark = .*", re.MULTILINE)
_MARKER = re.compile(r"\bmark\.(\w+)")
_PAGES_OF_PROMISES = (
    "README.md",
    "docs/internals/invariants.md",
    "docs/internals/rules/*.md",
    "docs/internals/time-outs.md",
)
_CITED_PATH = re.compile(r"\btests/[\w/]*\w(?:\.\w+)?")
_RUNS_SCENARIOS = "tests/scenarios/test_scenarios.py"
# A file counts even if no page cites it: if its path names one of these subjects, or if it runs an earlier release.
_SUBJECT_OF_PROMISE = re.compile(
    r"damage|flipped|_cut_|salvage|scrub|verif|recover|backup|restor|upgrad|released|(last|earlier|old)_release"
)
_RUNS_EARLIER_RELEASE = re.compile(r"^(from|import) tests\.cluster\b.*\breleased_cluster\b", re.MULTILINE)
_UNCITED_PROMISES = (
    "tests/together/**/test_*.py",  # features in combination
    # These test lost data directories, other formats and a restore, although their names do not say so.
    "tests/cluster/test_coordinator_loss.py",
    "tests/cluster/test_formats.py",
    "tests/cluster/test_stream_starts.py",
    # These are too slow for the quick suite, but each merge needs them.
    "tests/bench/test_costs.py",
    "tests/cli/test_batches.py",
    "tests/cli/test_commands.py",
    "tests/cli/test_main.py",
    "tests/client/reports/test_copies.py",
    "tests/client/test_async_shortcuts.py",
    "tests/client/test_descriptor_limit.py",
    "tests/client/test_verbs.py",
    "tests/cluster/test_app.py",
    "tests/cluster/test_plain_writes.py",
    "tests/cluster/test_within.py",
    "tests/conformance/test_client_guards.py",
    "tests/conformance/test_clients.py",
    "tests/documents/store/test_budget.py",
    "tests/documents/store/test_page_decoding.py",
    "tests/gateway/connections/test_sockets.py",
    "tests/growth/test_*.py",
    "tests/net/test_access.py",
    "tests/net/test_connections.py",
    "tests/net/test_sockets.py",
    "tests/packaging/test_translation.py",
    "tests/server/test_key_migration.py",
)
# The files of promises have these other tests. A test of a promise is never listed here to save time.
ONLY_IN_FULL_SUITE = frozenset(
    {
        # The manual does not promise that 1 GB suffices if the clients of all protocols misbehave at once.
        "tests/gateway/test_misuses.py::test_second_client_is_answered[all_protocols_at_once]",
        # No promise says that a slow node is named, and a busy machine can hide one.
        "tests/cluster/test_health.py::test_node_with_a_fifth_of_the_cpu_is_named",
        "tests/cluster/test_health.py::test_node_with_slow_disk_or_network_is_named[disk]",
        "tests/cluster/test_health.py::test_node_with_slow_disk_or_network_is_named[network]",
        # These measure how evenly the balancer spreads a load over a simulated hour, which no promise states.
        "tests/core/coordinator/test_growing_cluster.py::test_writes_spread_within_three_minutes[3600]",
        "tests/core/coordinator/test_growing_cluster.py::test_writes_spread_beside_large_idle_shards",
        # This test checks the measurement, not the product.
        "tests/bench/test_costs.py::test_two_runs_count_the_same_in_each_function",
        # This test boots hosts with systemd. That needs root, which only the jobs of the full suite have.
        "tests/deploy/test_routine_and_loss.py::test_app_survives_routine_work_and_returns_after_a_total_loss",
    }
)
_PROGRAM = re.compile(r"`([\w-]+)`")
# No installation helps against these reasons of a skip.
_UNAVOIDABLE_SKIP = re.compile(
    r"\bLinux\b|/proc\b|\broot\b|IPv6|namespaces|small disk|this C library|this system|other systems|no clock counts"
    r"|git history|interpreted build|public test data"
)


def is_quick(markers: Collection[str]) -> bool:
    """Whether a test with these markers belongs to the quick suite."""
    return _NEVER_QUICK.isdisjoint(markers) and ("cluster" not in markers or "smoke" in markers)


def all_files(root: Path = ROOT) -> list[str]:
    """Return the files of tests, relative to the root of the project."""
    return sorted(path.relative_to(root).as_posix() for path in (root / "tests").rglob("test_*.py"))


def files_of_quick_tests(root: Path = ROOT) -> list[str]:
    """Return the files that can have a quick test. It reads only their text, because an import takes much longer."""
    return [file for file in all_files(root) if _can_have_quick_test((root / file).read_text())]


def _can_have_quick_test(source: str) -> bool:
    markers_of_file = _MARKER.findall(" ".join(_MARKERS_OF_FILE.findall(source)))
    return is_quick(markers_of_file) or "mark.smoke" in source


def cited_paths(root: Path = ROOT) -> set[str]:
    """Return the files and folders under `tests` that the README, the invariants, rules and time-outs name."""
    pages = [page for pattern in _PAGES_OF_PROMISES for page in root.glob(pattern)]
    return {path for page in pages for path in _CITED_PATH.findall(page.read_text())}


def files_of_promises(root: Path = ROOT) -> set[str]:
    """Return the files of tests that guard a promise to users."""
    cited = {_RUNS_SCENARIOS if path.endswith(".txt") else path for path in cited_paths(root)}
    folders = tuple(f"{path}/" for path in cited)
    files = {file for file in all_files(root) if file in cited or file.startswith(folders)}
    listed = {path.relative_to(root).as_posix() for pattern in _UNCITED_PROMISES for path in root.glob(pattern)}
    return files | listed | files_on_damage_backups_and_upgrades(root)


def files_on_damage_backups_and_upgrades(root: Path = ROOT) -> set[str]:
    """Return the files of tests on damaged data, backups, restores, upgrades and earlier releases."""
    return {
        file
        for file in all_files(root)
        if _SUBJECT_OF_PROMISE.search(file) or _RUNS_EARLIER_RELEASE.search((root / file).read_text())
    }


def divided(seconds_of_files: Mapping[str, float], count: int) -> list[list[str]]:
    """Divide the files into parts of about equal duration: each file, longest first, joins the shortest part."""
    parts: list[list[str]] = [[] for _ in range(count)]
    totals_s = [0.0] * count
    for file in sorted(seconds_of_files, key=lambda file: (-seconds_of_files[file], file)):
        shortest = totals_s.index(min(totals_s))
        parts[shortest].append(file)
        totals_s[shortest] += seconds_of_files[file]
    return parts


def may_be_skipped(reason: str) -> bool:
    """Whether the full suite accepts this skip. It accepts none for a program or package that can be installed."""
    lacks_program = sys.platform == "linux" and not all(map(shutil.which, _PROGRAM.findall(reason)))
    return _UNAVOIDABLE_SKIP.search(reason) is not None and not lacks_program
