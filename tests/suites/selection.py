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
# The tests of upgrades, of released data, of restores and of features in combination count even if no page cites them.
_UNCITED_PROMISES = (
    "tests/cluster/test_upgrade*.py",
    "tests/released/**/test_*.py",
    "tests/cluster/test_*restore*.py",
    "tests/together/**/test_*.py",
    # These are too slow for the quick suite, but each merge needs them.
    "tests/bench/test_costs.py",
    "tests/cli/test_batches.py",
    "tests/cli/test_commands.py",
    "tests/cli/test_main.py",
    "tests/client/test_async_shortcuts.py",
    "tests/client/test_descriptor_limit.py",
    "tests/client/test_verbs.py",
    "tests/cluster/test_app.py",
    "tests/conformance/test_client_guards.py",
    "tests/conformance/test_clients.py",
    "tests/documents/store/test_budget.py",
    "tests/documents/store/test_page_decoding.py",
    "tests/gateway/connections/test_sockets.py",
    "tests/growth/test_*.py",
    "tests/net/test_access.py",
    "tests/net/test_connections.py",
    "tests/net/test_sockets.py",
    "tests/server/test_key_migration.py",
)
ONLY_IN_FULL_SUITE = frozenset(
    {
        # The gateway of this test has once ended under its cap of memory. That must not stop unrelated merges.
        "tests/gateway/test_misuses.py::test_second_client_is_answered[all_protocols_at_once]",
        # Each of these takes some seconds. Other cases of the same test guard the promise.
        *(
            f"tests/gateway/test_misuses.py::test_second_client_is_answered[{name}]"
            for name in (
                "mongodb_text_with_many_numbers",
                "mongodb_costly_texts_for_icu",
                "mongodb_large_statement",
                "mongodb_long_patterns",
                "mongodb_large_polygons",
                "mongodb_pipeline_that_decoding_changes",
                "mongodb_unread_large_documents",
                "mongodb_unfinished_commands_of_many_connections",
                "mongodb_long_pipeline",
                "mongodb_open_cursors",
                "redis_long_pipeline",
                "redis_endless_subscriptions",
                "redis_large_executions_of_many_connections",
                "redis_long_replies_of_many_connections",
                "redis_large_transactions_of_many_connections",
                "redis_command_of_empty_arguments",
                "redis_unfinished_commands_of_many_connections",
                "http_long_pipeline",
                "http_huge_batches",
                "http_unfinished_bodies_of_many_connections",
                "http_deep_documents_in_the_console",
            )
        ),
        *(
            f"tests/cluster/test_flipped_bits.py::test_a_flipped_bit_costs_at_most_its_block[{trial}]"
            for trial in range(2, 6)
        ),
        *(  # one backup of each of these releases is still restored
            f"tests/released/test_release.py::test_backup_of_a_release_is_restored_whole[{case}]"
            for case in ("0.3.0, continuous", "0.4.0, encrypted", "0.5.0, encrypted")
        ),
        "tests/cluster/test_backup_owners.py::test_rebuilt_cluster_restores_and_adopts[encrypted points in S3]",
        "tests/cluster/test_health.py::test_hung_disk_is_not_healthy[coordinator]",
        "tests/sim/test_transfers.py::test_many_clients_keep_a_share_of_the_rate_of_one[150-8-100-0.4]",
        *(
            f"tests/sim/test_twin.py::test_shortcut_turns_are_equal_to_those_of_the_twin_under_events[{use}]"
            for use in ("cached reads", "large values", "TTLs")
        ),
        "tests/cluster/test_cut_files.py::test_no_acknowledged_write_is_lost[3]",
        "tests/cluster/test_cut_files.py::test_no_table_or_user_is_lost[2]",
        "tests/core/coordinator/test_growing_cluster.py::test_writes_spread_within_three_minutes[3600]",
        "tests/core/coordinator/test_growing_cluster.py::test_writes_spread_beside_large_idle_shards",
        # Each of these scripts runs until it has used the 30 s of SCRIPT_COMMANDS_S_MAX.
        "tests/gateway/test_misuses.py::test_second_client_is_answered[redis_scripts_with_endless_commands]",
        # These guard no promise, and a busy machine can hide a slow node.
        "tests/cluster/test_health.py::test_node_with_a_fifth_of_the_cpu_is_named",
        *(
            f"tests/cluster/test_health.py::test_node_with_slow_disk_or_network_is_named[{reason}]"
            for reason in ("disk", "network")
        ),
        # These take minutes. `tests/released/test_usage.py` guards the same promise.
        "tests/released/test_last_manual.py::test_guides_run",
        "tests/released/test_last_manual.py::test_shop_passes_its_tests",
        # The other test of this file runs the same programs without the option.
        "tests/released/test_programs.py::test_as_stored_gives_the_results_of_0_6_0",
        # Each of these takes up to a minute. Other tests of the same file guard its promise.
        "tests/released/test_release.py::test_redis_collections_of_format_3_become_trees_that_a_backup_restores",
        "tests/cluster/test_upgrade_of_rows.py::test_new_and_old_gateways_share_large_documents_with_old_and_new_nodes",
        "tests/cluster/test_upgrade_of_drops.py::test_drop_after_the_upgrade_keeps_a_commit_whose_leader_was_killed",
        # Each of these takes up to 20 seconds. The cases for a directory with one cluster guard the same rule.
        *(
            f"tests/cluster/test_lost_backup_files.py::{test}[{case}]"
            for test in ("test_verify_passes_exactly_if_restore_does", "test_next_point_after_a_start_can_be_restored")
            for case in ("directory-two clusters", "encrypted in S3-one cluster", "encrypted in S3-two clusters")
        ),
        "tests/cluster/test_lost_backup_files.py::test_prune_keeps_a_chain_that_can_be_restored[encrypted in S3]",
        # These guard costs, and no promise about data.
        *(
            f"tests/growth/test_growth.py::test_no_count_grows_without_a_reason[{sizes}]"
            for sizes in ("shards+tables", "closed_clients+finished_jobs")
        ),
        "tests/growth/test_waiting_tasks.py::"
        "test_other_keys_and_an_idle_minute_cost_as_without_the_waiting_jobs[concurrency-100000]",
        "tests/cluster/test_gathering.py::test_leaders_gather_under_load_and_spread_when_that_is_turned_off",
        # This test checks the measurement, not the product.
        "tests/bench/test_costs.py::test_two_runs_count_the_same_in_each_function",
        # This case needs both cores for a minute. The smaller case of the same test guards the promise.
        "tests/cluster/test_queue_faults.py::"
        "test_each_job_is_acknowledged_once_although_workers_and_a_node_are_killed[5000]",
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
    return files | {path.relative_to(root).as_posix() for pattern in _UNCITED_PROMISES for path in root.glob(pattern)}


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
