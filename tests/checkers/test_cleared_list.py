"""The checker of a list beside flushes, with planted violations."""

import pytest

from zkv.testing.checkers.cleared_list import Span, violations


def at(began, *elements, effect="done"):
    return Span(began, began + 5, effect, elements)


def test_clears_at_any_time_of_their_spans_pass() -> None:
    appends = [at(0, "a", "b"), at(10, "c"), at(30, "d"), at(40, "e", effect="unknown")]
    reads = [at(6, "a", "b"), at(14, "a", "b", "c"), at(20, "c"), at(50, "c", "d")]
    assert list(violations(appends, [], reads[:2])) == []
    assert list(violations(appends, [at(12)], [reads[0], *reads[2:]])) == []


@pytest.mark.parametrize(
    ("clears", "reads", "wanted"),
    [
        ([at(20)], [at(30, "a", "b", "c")], "after the list was cleared"),
        ([at(20, effect="none")], [at(30, "a", "b")], "lost: a read lacks c"),
        ([at(7)], [at(12, "a", "b", "c"), at(30, "c")], "c was read after b and after nothing"),
        ([], [at(2, "a")], "torn"),
        ([], [at(30, "a", "b", "c", "x")], "x, which was not appended"),
        ([], [at(30, "a", "b", "c", "c")], "doubled"),
    ],
    ids=["returned", "lost", "two beginnings", "torn", "invented", "doubled"],
)
def test_violation_is_found(clears, reads, wanted) -> None:
    assert [found for found in violations([at(0, "a", "b"), at(10, "c")], clears, reads) if wanted in found] != []
