"""The checker of appends to lists, with planted violations."""

import pytest

from zkv.testing.checkers.list_append import ListTransaction, violations


def append(name, began, *keys, effect="done", **reads):
    return ListTransaction(name, began, began + 5, effect, dict.fromkeys(keys, name), reads)


def test_serial_history_passes() -> None:
    history = [
        append("a", 0, "x", "y"),
        append("b", 10, "x", y=("a",)),
        append("late", 20, "y", effect="unknown"),
        append("never", 20, "y", effect="unknown"),
        append("refused", 20, "y", effect="none"),
        append("read", 30, x=("a", "b"), y=("a",)),
    ]
    assert violations(history, {"x": ("a", "b"), "y": ("a", "late")}) == []


@pytest.mark.parametrize(
    ("history", "final", "wanted"),
    [
        ([append("a", 0, "x")], {"x": ()}, "lost: a"),
        ([append("a", 0, "x")], {"x": ("a", "a")}, "doubled: x has a 2 times"),
        ([], {"x": ("a",)}, "which no transaction appended"),
        ([append("a", 0, "x", effect="none")], {"x": ("a",)}, "returned that nothing was written"),
        ([append("a", 0, "x", "y", effect="unknown")], {"x": ("a",), "y": ()}, "torn: a"),
        ([append("a", 0, "x"), append("b", 0, "x"), append("r", 0, x=("b",))], {"x": ("a", "b")}, "not the beginning"),
        ([append("a", 0, "x"), append("r", 10, x=())], {"x": ("a",)}, "have no order"),
        ([append("a", 0, "x"), append("b", 10, "x")], {"x": ("b", "a")}, "have no order"),
        ([append("a", 0, "x", "y"), append("r", 0, x=("a",), y=())], {"x": ("a",), "y": ("a",)}, "have no order"),
        ([append("a", 0, "x", y=()), append("b", 0, "y", x=())], {"x": ("a",), "y": ("b",)}, "have no order"),
    ],
    ids=["lost", "doubled", "invented", "refused", "torn", "other order", "stale", "reordered", "half", "write skew"],
)
def test_violation_is_found(history, final, wanted) -> None:
    [found] = violations(history, final)
    assert wanted in found
