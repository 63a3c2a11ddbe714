"""Each rule, promise and stored format has a witness, and the recorded durations keep their budgets."""

import re
import subprocess
from collections import defaultdict
from pathlib import Path

from tests.mutants.catalogue import MUTANTS
from tests.mutants.record import SEED, catches
from tests.suites import durations, turns, witnesses
from tests.suites.selection import ROOT, all_files
from zkv.storage.data_dir import FORMAT

# The promises of the README by their first words, with their names in the invariants.
PROMISES_OF_README = {
    "Durable": "durable",
    "Linearizable": "linearizable",
    "Applied once": "applied-once",
    "Clear outcomes": "clear-outcomes",
    "Transactions": "transactions",
    "Available": "available",
    "Secure": "secure",
    "[Limits]": "limits",
    "Run nodes on Python": "pythons",
}
ABOUT_DISKS_OR_PROCESSES = {
    *("durable", "linearizable", "applied-once", "transactions", "available", "secure", "versions", "protocols"),
    *("known-formats", "backups", "refused-backups", "upgrade", "4", "70", "76", "77", "84", "85", "87", "100", "107"),
}
RECORD = "record the durations with `bin/test --gate --record-durations`"


def subjects() -> set[str]:
    return {*witnesses.rules(), *witnesses.promises(), *(f"format {number}" for number in range(2, FORMAT + 1))}


def test_each_rule_promise_and_stored_format_has_a_witness() -> None:
    assert subjects() - {one.subject for one in witnesses.all_witnesses()} == set()


def test_marks_and_mutants_name_only_rules_promises_and_formats_that_exist() -> None:
    named = {one.subject for one in witnesses.all_witnesses()} | {rule for one in MUTANTS for rule in one.rules}
    assert named - subjects() == set()


def test_each_promise_of_the_readme_is_among_the_invariants() -> None:
    section = (ROOT / "README.md").read_text().partition("\n## Promises")[2].partition("\n## ")[0]
    titles = re.findall(r"^- \*\*(.+?)\*\*", section, re.MULTILINE)
    assert titles
    assert [title for title in titles if not title.startswith(tuple(PROMISES_OF_README))] == []
    assert set(PROMISES_OF_README.values()) <= set(witnesses.promises())


def test_promises_about_disks_or_processes_have_a_witness_on_real_processes() -> None:
    on_processes = {one.subject for one in witnesses.all_witnesses() if "cluster" in one.marks}
    assert ABOUT_DISKS_OR_PROCESSES - on_processes == set()


def test_recorded_catch_of_each_mutant_is_a_witness_of_its_rule() -> None:
    known, recorded = {(one.subject, one.node_id) for one in witnesses.all_witnesses()}, catches()
    by_tests = {one: by for one in MUTANTS if not (by := recorded.get(one.name, "")).startswith(SEED)}
    unguarded = {
        mutant.name: by
        for mutant, by in by_tests.items()
        if known.isdisjoint((rule, test) for rule in mutant.rules for test in (by, by.partition("[")[0]))
    }
    assert unguarded == {}, "mark the test, or find another with `bin/mutants NAME --record`"


def test_manual_lists_the_witnesses() -> None:
    stale = [page.name for page, text in witnesses.pages().items() if page.read_text() != text]
    assert stale == [], "run `python -m tests.suites.witnesses`"


def test_each_cited_test_exists() -> None:
    pages = [ROOT / "docs/internals" / name for name in ("invariants.md", "time-outs.md")] + [*witnesses.pages()]
    cited = {path for page in pages for path in re.findall(r"\btests/[\w/]*\w(?:\.\w+)?", page.read_text())}
    assert "tests/cluster/test_coordinators.py" in cited
    assert [path for path in cited if not (ROOT / path).exists()] == []


def test_recorded_durations_keep_the_budget_of_the_quick_suite() -> None:
    seconds = durations.quick_seconds(durations.load(ROOT), all_files())
    assert seconds <= durations.QUICK_BUDGET_S, f"make tests cheaper or mark them as slow, and {RECORD}"


def test_recorded_durations_keep_the_budget_of_the_gate() -> None:
    slow = defaultdict(set)
    for one in witnesses.all_witnesses():
        if one.is_slow:
            slow[one.file].add(one.name)
    seconds = durations.gate_seconds(durations.load(ROOT), all_files(), slow)
    seconds += turns.CHANGED_BUDGET_S + turns.DRAWN_BUDGET_S
    assert seconds <= durations.GATE_BUDGET_S, f"choose cheaper witnesses, and {RECORD}"


def test_unrecorded_witnesses_and_files_are_not_free() -> None:
    record = {"old.py": {"quick": 2, "test_a": 5, "variants": 100, "release": 100}}
    seconds = durations.gate_seconds(record, ["old.py", "new.py"], {"old.py": {"test_a", "test_b"}})
    assert seconds == 7 + durations.UNRECORDED_SLOW_S + durations.UNRECORDED_FILE_S


def test_recording_on_a_slower_machine_is_scaled_but_a_slower_test_is_not() -> None:
    record = {f"{number}.py": {"test": 3} for number in range(50)}
    measured = {file: {"test": 6} for file in record} | {"0.py": {"test": 600}}
    assert durations.scale_to(record, measured) == 0.5
    assert durations.scale_to(record, {"0.py": {"test": 600}}) == 1


def test_turns_prefer_changed_files_keep_their_budget_and_reach_each_slice() -> None:
    seconds = {f"{number}.py": 10.0 * number for number in range(20)}
    drawn = [turns.chosen(seconds, {"7.py"}, f"commit {number}") for number in range(300)]
    assert drawn[0] == turns.chosen(seconds, {"7.py"}, "commit 0")
    assert all([one.file for one in turn].count("7.py") == 3 for turn in drawn)
    assert round(sum(one.seconds for one in set().union(*drawn) if one.file != "0.py")) == sum(seconds.values())
    turn = turns.chosen(seconds, seconds, "commit that changes all")
    assert sum(one.seconds for one in turn) <= turns.CHANGED_BUDGET_S + turns.DRAWN_BUDGET_S


def test_changed_files_are_those_of_the_branch_or_else_of_the_last_commits(tmp_path: Path) -> None:
    def git(*words: str) -> None:
        user = ["-c", "user.name=test", "-c", "user.email=test@example.com", "-c", "commit.gpgsign=false"]
        subprocess.run(["git", *user, *words], cwd=tmp_path, check=True, capture_output=True)

    def commit(file: str) -> None:
        (tmp_path / file).touch()
        git("add", file)
        git("commit", "-m", file)

    (tmp_path / "tests").mkdir()
    git("init")
    commit("tests/on_main.py")
    git("update-ref", "refs/remotes/origin/main", "HEAD")
    assert turns.changed_files(tmp_path) == {"tests/on_main.py"}
    commit("tests/on_branch.py")
    (tmp_path / "tests/untracked.py").touch()
    assert turns.changed_files(tmp_path) == {"tests/on_branch.py", "tests/untracked.py"}
