"""The stored bytecodes of each role and load, `python -m tools.costs`."""

import sys
from types import SimpleNamespace

import pytest

from tools.costs import table

measurable = pytest.mark.skipif(bool(table.obstacle()), reason=table.obstacle())


def costs_of_put(**counts: int) -> table.Table:
    return {"put": dict.fromkeys(table.COLUMNS, 0) | counts}


@pytest.mark.promise("costs")
@measurable
@pytest.mark.slow
def test_no_count_has_risen() -> None:
    measured = table.totals(table.measure())
    if objections := table.objections(table.parsed(table.PATH.read_text()), measured):
        pytest.fail(objections, pytrace=False)
    assert [load for load, roles in measured.items() if not roles["leader"]] == [], "these loads were not counted"


@measurable
@pytest.mark.release  # it checks the measurement, not the product
def test_two_runs_count_the_same_in_each_function() -> None:
    assert table.measure() == table.measure()


def test_a_rise_of_three_percent_names_the_load_the_role_and_the_command() -> None:
    objections = table.objections(costs_of_put(leader=1_000, client=10), costs_of_put(leader=1_030, client=10))
    assert objections.splitlines()[0] == "put: the leader runs 1,030 bytecodes, and the table has 1,000 (+3.0%)"
    assert "python -m tools.costs --rewrite" in objections
    assert "client" not in objections


@pytest.mark.parametrize("count", [500, 1_000, 1_029])
def test_a_smaller_rise_or_a_fall_passes(count: int) -> None:
    assert table.objections(costs_of_put(leader=1_000), costs_of_put(leader=count)) == ""


def test_work_of_a_role_that_had_none_is_a_rise() -> None:
    assert "put: the gateway runs 1 bytecodes" in table.objections(costs_of_put(), costs_of_put(gateway=1))


def test_the_table_keeps_the_round_trips_and_log_entries_of_an_application() -> None:
    stored = table.parsed(table.PATH.read_text())
    counts = {load: (row["round trips"], row["log entries"]) for load, row in stored.items()}
    assert counts["an app's order"] == (1, 1)
    assert counts["an order over three tables"][0] == 2
    assert counts["a miss"] == (4, 2)


def test_a_further_log_entry_is_a_rise() -> None:
    before, after = (costs_of_put(**{"log entries": count}) for count in (1, 2))
    assert table.objections(before, after).startswith("put: it takes 2 log entries, and the table has 1")


def test_the_table_has_exactly_the_measured_loads() -> None:
    assert table.objections({}, costs_of_put()).startswith("put: ")
    assert table.objections(costs_of_put(), {}).startswith("put: ")


def test_a_written_table_reads_the_same() -> None:
    costs = {"16 SETs, on 4": costs_of_put(leader=1_234_567, third=8)["put"]}
    assert table.parsed(table.formatted(costs)) == costs


def test_another_python_is_not_compared_with_the_table(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(table, "sys", SimpleNamespace(implementation=sys.implementation, version_info=(3, 15, 0)))
    assert "is for CPython 3.14" in table.obstacle()
