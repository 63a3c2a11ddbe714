"""The time and memory of a report are bounded in each phase."""

import shutil
from contextlib import ExitStack
from datetime import date
from pathlib import Path

import duckdb
import pytest

import zkv
from tests.client.reports.invoices import invoices_of, only
from zkv.client.reports import limits
from zkv.client.reports.deadlines import Deadline
from zkv.client.reports.pool import Pool

pytestmark = pytest.mark.cluster

TOTAL = "SELECT sum(total) FROM invoices"
LARGE = 3_000_000


@pytest.mark.parametrize(
    "queries",
    [
        [t"SELECT unnest(generate_series({date(1900, 1, 1)}, {date(2027, 1, 1)}, INTERVAL 1 HOUR))"],
        [t"SELECT len(range({LARGE}))", t"SELECT range({LARGE}, 0, -1)", t"SELECT range(range, {5_000}) FROM range(2)"],
        [t"SELECT repeat('ab', {LARGE})", t"SELECT repeat([1], {LARGE})", t"SELECT bitstring('1', {LARGE})"],
        [t"SELECT lpad('', {LARGE}, ' ')", t"SELECT rpad(range::TEXT, {40_000}, ' ') FROM range(2)"],
        [t"SELECT list_resize([1], {LARGE})", t"SELECT array_resize([1], {LARGE}, 0)"],
        [t"SELECT TRY(range({LARGE}))", t"SELECT TRY(repeat('a', range * {LARGE})) FROM range(2)"],
    ],
)
def test_function_builds_no_value_beyond_its_bound(app: zkv.App, queries) -> None:
    for query in queries:
        with pytest.raises(zkv.TooLarge, match="FROM generate_series"):
            app.sql(query).to_list()


def test_bounded_functions_give_the_results_of_duckdb(app: zkv.App) -> None:
    query = """SELECT range(3), range('3'), range(NULL), range(5, 1, -2), len(range(9_000)),
        TRY(lpad('7', 3, '0')::INT),
        generate_series(DATE '2026-01-01', '2026-01-03 10:00', '1 day')::TEXT, repeat([1], 2), list_resize([1], 2, '4'),
        range('2026-01-01 10:00', DATE '2026-01-03', INTERVAL 1 DAY)::TEXT, [repeat('a', count) for count in [1, 2]],
        (SELECT max(n) FROM (SELECT generate_subscripts(list(range), 1) AS n FROM range(9_000))),
        (SELECT count(*) FROM range(300_000)), strftime(DATE '2026-01-01', repeat('%d', 2))"""
    for text in (query, "SELECT range(min(range), max(range), 2), range(count(*) OVER ()) FROM range(9)"):
        with duckdb.connect(config={"threads": 1}) as plain:
            found = plain.execute(text)
            wanted = dict(zip([one[0] for one in found.description], found.fetchone(), strict=True))
        assert app.sql(text).to_list() == [wanted]


def test_bounded_functions_take_columns(app: zkv.App) -> None:
    invoices_of(app, a=["1.5", "2"])
    days = t"SELECT len(generate_series(min(made), max(made) + INTERVAL 2 DAY, {'1 day'})) FROM invoices"
    local = t"SELECT len(range(made::TIMESTAMPTZ AT TIME ZONE 'Asia/Tokyo', {'2026-02-03'}, INTERVAL 1 DAY))"
    texts = t"SELECT lpad(state, {6}, '.') || repeat(total::TEXT, id) || range(id, {4}, 2)::TEXT"
    with app.tenant("a"):
        found = [
            only(app.sql(one)) for one in (days, *(one + t" FROM invoices WHERE id = 1" for one in (local, texts)))
        ]
    assert found == [3, 2, "..open2.0[1, 3]"]


def test_check_waits_for_no_other_one_and_for_its_turn_only_until_its_deadline(app: zkv.App, pool: Pool) -> None:
    with ExitStack() as others:
        for _ in range(limits.QUERIES_MAX - 1):
            others.enter_context(pool.planning({}, Deadline(60)))
        assert only(app.sql("SELECT 1", timeout_s=60)) == 1
        others.enter_context(pool.planning({}, Deadline(60)))
        with pytest.raises(zkv.Timeout):
            app.sql("SELECT 2", timeout_s=0.01)


def test_check_ends_at_the_deadline(app: zkv.App) -> None:
    count, texts = limits.PARAMETERS_MAX, ["a" * 900_000, "b" * 900_000]
    marks = f"SELECT 1 IN ({', '.join('?' * count)})"
    for query, values in [(marks, [0] * count), ("SELECT levenshtein(?, ?) + 1", texts)]:
        with pytest.raises(zkv.Timeout):
            app.sql(query, values, timeout_s=0.05)
    assert only(app.sql("SELECT 1")) == 1


def test_too_many_values_are_refused_before_the_check(app: zkv.App) -> None:
    for values, cause in [
        ([0] * (limits.PARAMETERS_MAX + 1), "parameters.*one list"),
        ([{"ids": [0] * limits.VALUES_MAX}], "values, with the items"),
        ([["a" * limits.TEXTS_LENGTH_MAX]], "characters"),
    ]:
        with pytest.raises(zkv.TooLarge, match=cause):
            app.sql("SELECT ?", values)


@pytest.mark.slow
def test_values_at_the_limits_fit_into_the_default_memory(app: zkv.App) -> None:
    text, ids = "a" * (limits.TEXTS_LENGTH_MAX - 100), [f"{one:036}" for one in range(limits.VALUES_MAX - 1)]
    assert only(app.sql(t"SELECT length({text})")) == len(text)
    assert only(app.sql(t"SELECT count(*) FROM range(2) WHERE range::TEXT IN {ids}")) == 0


@pytest.mark.slow
def test_copy_keeps_few_versions_of_a_long_text(app: zkv.App, pool: Pool) -> None:
    invoices = invoices_of(app, a=[1] * 50)
    with app.tenant("a"):
        for save in range(16):
            invoices.update_one({"id": 0}, {"$set": {"state": f"{save:x}" * 400_000}})
            assert only(app.sql("SELECT state[-1] FROM invoices WHERE id = 0")) == f"{save:x}"
    [copy] = pool._idle.values()
    assert copy.instance.used_bytes() < 8 * 400_000


@pytest.mark.parametrize("of_process", [False, True])
def test_removed_folder_is_created_again(app: zkv.App, pool: Pool, *, of_process: bool) -> None:
    def folder() -> Path:
        return Path(only(app.sql("SELECT current_setting('temp_directory') FROM invoices", all_tenants=True)))

    invoices_of(app, a=[1])
    shutil.rmtree(folder().parent if of_process else folder())
    assert folder().is_dir()
    assert pool._granted == limits.COPY_BYTES_MIN
