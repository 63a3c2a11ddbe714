"""The programs in `programs` return what they did in the last release, unless an entry says why that was wrong."""

import builtins
import re
from pathlib import Path

import pytest

import zkv
from tests.cluster.released_cluster import LAST_RELEASE, extract_release
from tests.released.programs.comparison import Comparison, Outcome, compare, complaints, read_entries
from tests.released.programs.runner import select

TODAY = Path(zkv.__file__).parents[1]


def is_broken(outcome: Outcome) -> bool:
    """Whether a program has ended with an error of Python, as a typing mistake does under each version alike."""
    raised = re.fullmatch(r"'RAISES (\w+)'", outcome.result)
    return raised is not None and hasattr(builtins, raised[1])


@pytest.mark.promise("upgrade")
@pytest.mark.cluster
def test_each_difference_from_the_last_release_has_a_reason(tmp_path: Path) -> None:
    released = extract_release(LAST_RELEASE, tmp_path / "code")
    comparisons = compare(released, TODAY, select(), tmp_path)
    outcomes = [(name, outcome) for name, one in comparisons.items() for outcome in (one.written, one.old)]
    assert {name: outcome.messages for name, outcome in outcomes if is_broken(outcome)} == {}
    if found := complaints(comparisons, read_entries("last_release.toml")):
        heading = "correct tests/released/programs/differences/last_release.toml:\n"
        pytest.fail("\n".join([heading, *found]), pytrace=False)


@pytest.mark.parametrize(
    ("new", "entry", "complaint"),
    [
        ("1", None, None),
        ("2", {"new": "2", "reason": "1 was too few"}, None),
        ("2", None, "say why it was wrong"),
        ("3", {"new": "2", "reason": "1 was too few"}, "has changed again"),
        ("2", {"new": "2", "reason": ""}, "lacks the reason"),
        ("1", {"new": "2", "reason": "1 was too few"}, "remove its entry"),
    ],
)
def test_an_entry_explains_exactly_one_new_result(new: str, entry: dict | None, complaint: str | None) -> None:
    comparison = Comparison(Outcome("None", []), Outcome("1", []), Outcome(new, ["a message is not compared"]))
    found = complaints({"count": comparison}, {"count": entry} if entry else {})
    assert [complaint in text for text in found] == ([True] if complaint else [])
