"""Tests of the check of the moves during a drop."""

import pytest

from zkv.errors import Effect
from zkv.lab.chaos.drop_faults import wrong_moves

BOTH = {"a/row", "z/row"}


@pytest.mark.parametrize(
    ("effect", "source", "target"),
    [("done", set(), BOTH), ("unknown", set(), BOTH), ("unknown", {"row"}, set()), ("none", set(), set())],
)
def test_whole_move_that_agrees_with_its_effect_passes(effect: Effect, source: set[str], target: set[str]) -> None:
    assert wrong_moves({"row": effect}, source, target) == []


@pytest.mark.parametrize(
    ("effect", "source", "target", "finding"),
    [
        ("done", set(), set(), "was acknowledged, but the target lacks it"),
        ("unknown", set(), {"z/row"}, "is applied in part"),
        ("done", {"row"}, BOTH, "is applied in part"),
        ("none", set(), BOTH, "reported no effect, but the target has it"),
    ],
)
def test_lost_or_partial_move_is_found(effect: Effect, source: set[str], target: set[str], finding: str) -> None:
    assert wrong_moves({"row": effect}, source, target) == [f"the move of row {finding}"]
