"""The copies of a process load what reports need, share one bound, and serve threads, tasks and forked children."""

import asyncio
import os
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from decimal import Decimal
from pathlib import Path
from typing import Any

import pytest

import zkv
from tests.client.reports.invoices import Invoice, invoices_of, only
from zkv.client.reports import deleted_rows, stored_tables
from zkv.client.reports.copies import Copy
from zkv.client.reports.deadlines import Deadline
from zkv.client.reports.limits import COPY_BYTES_MIN
from zkv.client.reports.pool import Pool
from zkv.documents.store.following.follower import Follower

pytestmark = pytest.mark.cluster

TOTAL = "SELECT sum(total) FROM invoices"
ENDLESS = "SELECT sum(hash(range + total)) FROM invoices, range(1_000_000_000_000)"
SORTED = (
    "SELECT count(*) FROM (SELECT row_number() OVER (ORDER BY md5(range::TEXT)) AS n FROM range(900_000)) WHERE n > 0"
)


@pytest.fixture
def loaded(monkeypatch: pytest.MonkeyPatch) -> list[tuple[str, str | None]]:
    """The table and tenant of each document that a copy has got."""
    found, apply = [], Copy.apply

    def noting(copy: Copy, batch: Any) -> None:
        found.extend((rows.part.name, rows.part.tenant) for rows in batch.rows for _ in rows.documents)
        apply(copy, batch)

    monkeypatch.setattr(Copy, "apply", noting)
    return found


def test_copy_loads_what_is_needed_and_then_only_changes(app: zkv.App, pool: Pool, loaded: list[Any]) -> None:
    invoices = invoices_of(app, a=[1, 2], b=[10])
    app.collection("others", Invoice).insert_one(Invoice(0, 1))
    with app.tenant("a"):
        assert (only(app.sql(TOTAL)), only(app.sql(TOTAL)), loaded) == (3, 3, [("invoices", "a")] * 2)
        [copy] = pool._idle.values()
        assert {name: list(table.digits) for name, table in copy.tables.items()} == {"invoices": ["total"]}
        invoices.update_one({"id": 0}, {"$set": {"total": 5}})
        assert (only(app.sql(TOTAL)), len(loaded)) == (7, 3)
        assert only(app.sql("SELECT min(state) FROM invoices")) == "open"
        assert (only(app.sql(TOTAL)), len(loaded)) == (7, 5)


def test_refused_collection_fails_only_its_own_reports(app: zkv.App) -> None:
    invoices_of(app, a=[1])
    app.client.documents(app.name).misplaced.insert_one({})
    app.collection("misplaced", per_tenant=True)
    with app.tenant("a"):
        for _ in range(2):
            with pytest.raises(zkv.InvalidRequest, match="misplaced"):
                app.sql("FROM misplaced").to_list()
            assert only(app.sql(TOTAL)) == 1


def test_space_of_deleted_rows_is_freed(app: zkv.App, pool: Pool, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(deleted_rows, "_DELETED_BYTES_MIN", 2)
    invoices = invoices_of(app, a=[0, 0])
    with app.tenant("a"):
        for step in range(1, 7):
            invoices.update_many({}, {"$inc": {"total": 1}})
            assert only(app.sql(TOTAL)) == 2 * step
    [copy] = pool._idle.values()
    assert copy.instance.connection.execute("SELECT max(rowid) FROM stored.t0").fetchall()[0][0] < 6


def test_compressed_rows_follow_their_changes(app: zkv.App, pool: Pool, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(stored_tables, "_PLAIN_MIN", 300)
    invoices = invoices_of(app, a=[1] * 300)
    with app.tenant("a"):
        assert only(app.sql(TOTAL)) == 300
        [copy] = pool._idle.values()
        stored = "SELECT bool_or(compression <> 'Uncompressed') FROM pragma_storage_info('stored.t0')"
        assert copy.instance.connection.execute(stored).fetchall() == [(True,)]
        invoices.update_one({"id": 0}, {"$set": {"total": Decimal("0.125")}})
        invoices.delete_one({"id": 1})
        assert only(app.sql(TOTAL)) == Decimal("298.125")


def test_least_recently_used_copy_goes_first(app: zkv.App, pool: Pool) -> None:
    app.tenants.create("c")
    invoices_of(app, a=[1], b=[2], c=[3])
    pool._room, instances = 2 * COPY_BYTES_MIN, set()
    for tenant in "abacb":
        with app.tenant(tenant):
            assert only(app.sql(TOTAL)) == " abc".index(tenant)
        if tenant == "c":
            assert [scope.tenant for _, scope in pool._idle] == ["a", "c"]
        instances |= {one.instance for one in pool._idle.values()}
    assert (pool._granted, len(instances)) == (pool._room, 2)


def test_one_large_copy_at_a_time_has_further_threads(app: zkv.App, pool: Pool, monkeypatch) -> None:
    invoices_of(app, a=[1, 2], b=[1, 2])
    monkeypatch.setattr("zkv.client.reports.pool._ROW_GROUP", 1)
    pool._threads, query = 2, "SELECT DISTINCT current_setting('threads') FROM invoices"
    for tenant in "ab":
        with app.tenant(tenant):
            assert only(app.sql(query)) == 2
    assert [one.instance._settings["threads"] for one in pool._idle.values()] == [1, 2]


def test_threads_take_turns(app: zkv.App, pool: Pool) -> None:
    invoices = invoices_of(app, a=[0], b=[0])

    def write_and_report(number: int) -> int:
        with app.tenant("ab"[number % 2]):
            invoices.insert_one(Invoice(number, 1))
            return only(app.sql("SELECT count(*) FROM invoices WHERE id = ?", [number]))

    with ThreadPoolExecutor(6) as threads:
        assert list(threads.map(write_and_report, range(1, 25))) == [1] * 24
    assert (len(pool._idle), pool._busy, pool._waiting) == (2, set(), {})


def test_timeout_ends_a_query_and_a_load_and_keeps_the_copy(app: zkv.App, loaded: list[Any], monkeypatch) -> None:
    invoices_of(app, a=[1, 2])
    apply, deadlines = Copy.apply, []
    with app.tenant("a"):
        with monkeypatch.context() as patch:
            patch.setattr(
                "zkv.client.reports.requests.Deadline", lambda s: deadlines.append(Deadline(s)) or deadlines[-1]
            )
            patch.setattr(Copy, "apply", lambda *given: (apply(*given), loaded and deadlines[-1].cancel()))
            with pytest.raises(zkv.Timeout, match="goes on with what is loaded"):
                app.sql(TOTAL, timeout_s=60).to_list()
        with pytest.raises(zkv.Timeout, match=r"within 0\.2 s"):
            app.sql(ENDLESS, timeout_s=0.2).to_list()
        assert (only(app.sql(TOTAL)), len(loaded)) == (3, 2)


def test_asyncio_computes_in_a_thread_and_can_cancel(app: zkv.App, loaded: list[Any], monkeypatch) -> None:
    invoices_of(app, a=[1, 2], b=[10])
    query, threads = Copy.query, []
    monkeypatch.setattr(Copy, "query", lambda *given: threads.append(threading.current_thread()) or query(*given))

    async def main() -> None:
        with app.tenant("a"):
            endless, total = asyncio.create_task(app.aio.sql(ENDLESS).to_list()), app.aio.sql(TOTAL)
            impatient = app.aio.sql(TOTAL, timeout_s=0.05)
        while not threads and not endless.done():
            await asyncio.sleep(0.01)
        with pytest.raises(zkv.Timeout):
            await impatient.to_list()
        with app.tenant("b"):
            assert [only([row]) async for row in app.aio.sql(TOTAL)] == [10]
        assert endless.cancel()
        assert list(map(only, await asyncio.gather(*[total.to_list() for _ in range(20)]))) == [3] * 20
        with pytest.raises(zkv.InvalidRequest, match="no tenant is set"):
            await app.aio.sql(TOTAL).to_list()
        await app.aio.client.close()

    asyncio.run(main())
    assert len(loaded) == 3
    assert threading.current_thread() not in threads


def test_timeout_ends_a_report_whose_source_keeps_retrying(app: zkv.App, monkeypatch) -> None:
    invoices_of(app, a=[1])

    def retrying(_: object) -> Any:
        while True:
            with suppress(zkv.ZkvError):
                yield zkv.requests.get("key", table="absent")

    async def main() -> None:
        with monkeypatch.context() as patch:
            patch.setattr(Follower, "next_batch", retrying)
            with pytest.raises(zkv.Timeout, match="the report"):
                await app.aio.sql(TOTAL, all_tenants=True, timeout_s=0.2).to_list()
        assert only(await app.aio.sql(TOTAL, all_tenants=True).to_list()) == 1
        await app.aio.client.close()

    asyncio.run(main())


def program(text: str, folder: Path, **variables: str) -> subprocess.CompletedProcess[str]:
    """Run a program that has the app, and whose temporary files are in the folder."""
    start = "import os, sys, zkv\nfrom tests.client.reports.invoices import *\n"
    start += "app = zkv.App('billing', timeout_s=30)\ninvoices_of(app)\n"
    variables |= {"TMPDIR": str(folder), "ZKV_SQL_MEMORY_MB": "256"}
    command, root = [sys.executable, "-c", start + text], Path(__file__).parents[3]
    return subprocess.run(command, env=os.environ | variables, cwd=root, capture_output=True, text=True, check=False)


@pytest.mark.slow
def test_times_are_in_utc_on_a_machine_that_is_not(app: zkv.App, tmp_path: Path) -> None:
    invoices_of(app, a=[1])
    text = """
from datetime import timedelta, timezone
import duckdb
assert duckdb.sql("SELECT current_setting('TimeZone')").fetchall() == [("Asia/Bangkok",)]
given = MADE.astimezone(timezone(timedelta(hours=7)))
report = app.sql('''SELECT made, month(made::TIMESTAMPTZ), made = ?, made = TIMESTAMPTZ '2026-02-01 01:30:00+02',
    epoch_us(now()::TIMESTAMP) - epoch_us(now()) FROM invoices''', [given], all_tenants=True)
assert rows(report) == [(MADE, 1, True, True, 0)], rows(report)
"""
    done = program(text, tmp_path, TZ="Asia/Bangkok", LC_ALL="th_TH.UTF-8")
    assert done.returncode == 0, done.stderr


@pytest.mark.slow
def test_spilled_files_survive_a_forked_child_but_not_their_process(app: zkv.App, tmp_path: Path) -> None:
    invoices_of(app, a=[1, 2])
    text = f"""
from decimal import Decimal
from pathlib import Path
from zkv.client.reports.pool import pool_of_process
total = lambda: only(app.sql({TOTAL!r}, all_tenants=True))
assert total() == 3
[folder], [copy] = Path(os.environ["TMPDIR"]).iterdir(), pool_of_process()._idle.values()
assert folder.stat().st_mode & 0o777 == 0o700
app.sql("SELECT 1").to_list()
os.utime(sorting := folder / "1", (0, 0))
assert only(app.sql({SORTED!r})) == 900_000
assert os.stat(sorting).st_mtime and not list(folder.rglob("*.tmp")), "the sort has spilled, and has freed its files"

connection = copy.instance.connection
connection.execute("CREATE TABLE stored.large AS SELECT hash(range) AS n FROM range(6_000_000); SET threads = 2")
spilled, earlier = sorted(folder.rglob("*.tmp")), app.sql("SELECT 1")
assert spilled
if not (child := os.fork()):
    assert total() == 3
    try:
        earlier.to_list()
    except zkv.Forked:
        del copy, connection
        sys.exit(0)
assert os.waitpid(child, 0)[1] == 0
assert (sorted(folder.rglob("*.tmp")), list(folder.parent.iterdir())) == (spilled, [folder])
assert (connection.execute("SELECT count(DISTINCT n % 2) FROM stored.large").fetchall(), total()) == ([(2,)], 3)
"""
    (left := tmp_path / "zkv-reports-killed.locked" / "0").mkdir(parents=True)
    (left / "data.tmp").write_text("of a process that was killed")
    done = program(text, tmp_path)
    assert (done.returncode, list(tmp_path.iterdir())) == (0, []), done.stderr


@pytest.mark.slow
def test_only_a_report_needs_duckdb(app: zkv.App, tmp_path: Path) -> None:
    text = "from zkv import *\nassert 'duckdb' not in sys.modules\nsys.modules['duckdb'] = None\napp.sql('SELECT 1')"
    assert 'pip install "zkv[sql]"' in program(text, tmp_path).stderr.splitlines()[-1]
