"""Counts by owner: bounded memory, exact totals, and heavy owners among many light ones."""

import pytest

from zkv.core.load.ledger import SLICE_S, Amounts, Ledger, Load, RecentLoad, Source
from zkv.core.load.owner import NAME_CHARACTERS_MAX, printable

HEAVY = Source("ann", "10.0.0.1", "import.py", "orders", "zkv")
LIGHT = Amounts(1, 1, 1)


def light(number: int) -> Source:
    return Source(f"user{number}", f"host{number}", "", "", "zkv")


@pytest.mark.parametrize("field", ["requests", "size", "busy_s"])
def test_a_late_and_steady_owner_is_listed_among_many_light_ones(field: str) -> None:
    ledger = Ledger(4)
    for number in range(12):
        ledger.add(light(-number - 1), Amounts(30, 30, 30))
    for number in range(1_000):
        ledger.add(light(number), LIGHT)
        ledger.add(HEAVY, Amounts(**{field: 1}))
    rows = ledger.rows()
    assert len(rows) <= 81
    assert getattr(dict(rows)[HEAVY], field) > 900
    assert sum(getattr(sums, field) for _, sums in rows) == 2_360


def test_a_user_cannot_hide_behind_many_names_of_programs() -> None:
    ledger = Ledger(4)
    for number in range(500):
        ledger.add(light(number), LIGHT)
        ledger.add(HEAVY._replace(program=str(number)), LIGHT)
    assert sum(sums.requests for source, sums in ledger.rows() if source.user == "ann") == 500


def test_a_load_is_forgotten_after_two_slices() -> None:
    recent = RecentLoad(0)
    recent.present.add(HEAVY, Amounts(10 * SLICE_S))
    recent.advance(SLICE_S)
    assert recent.report(SLICE_S) == [Load(HEAVY, Amounts(10))]
    recent.advance(2 * SLICE_S)
    assert recent.report(2 * SLICE_S) == []


def test_a_name_is_one_short_line_without_control_characters() -> None:
    assert printable("é\x1b[2J\n\u202e\x9b\udc80 b") == "é?[2J???? b"
    assert len(printable("x" * 1_000)) == NAME_CHARACTERS_MAX
