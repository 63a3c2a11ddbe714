"""The benchmark of an application, `python -m tools.application`, on zkv alone."""

import pytest

from tests.bench.benchmarks import figures_of
from tests.cluster.released_cluster import LAST_RELEASE
from tests.docs.pages import ROOT


@pytest.mark.cluster
@pytest.mark.release
@pytest.mark.interpreted  # a compiled build does not count the commits in two phases
def test_each_load_passes_its_checks_and_only_an_app_commits_in_one_phase() -> None:
    options = "--drivers app,tasks,tables --callers 2 --jobs 200 --seconds 0.1 --warmup 0 --rounds 1"
    orders = figures_of(f"tools.application {options}")["order 2"]
    assert (orders["app"]["one_phase"], orders["tables"]["one_phase"]) == (1, 0)
    assert orders["app"]["entries"] < orders["tables"]["entries"]


@pytest.mark.cluster
@pytest.mark.release
def test_the_last_release_takes_turns_with_this_tree() -> None:
    if not (ROOT / ".git").exists() or (ROOT / ".git/shallow").exists():
        pytest.skip("needs the git history")
    options = f"--drivers app --loads find --callers 1 --seconds 0.1 --rounds 2 --source {LAST_RELEASE} --source ."
    assert [*figures_of(f"tools.application {options}")["find 1"]] == [f"app@{LAST_RELEASE}", "app@."]
