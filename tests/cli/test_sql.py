"""`zkv sql`: its table, its files and its errors."""

import csv
import json
import os
import subprocess
import sys
from collections.abc import Callable, Iterator
from datetime import UTC, datetime
from decimal import Decimal
from importlib import import_module
from pathlib import Path
from typing import Any

import pytest

import zkv
from zkv.cli.main import run
from zkv.client.reports.pool import MEMORY_VARIABLE
from zkv.documents.store.following.follower import Follower
from zkv.documents.store.following.snapshot_source import SnapshotSource
from zkv.files.documents import write_documents
from zkv.files.formats import Format
from zkv.files.formula_guards import GUARD

pytestmark = pytest.mark.cluster
Command = Callable[..., tuple[str, str]]
MODULE = """
from dataclasses import dataclass
from datetime import datetime
from decimal import Decimal

import zkv

@dataclass
class Invoice:
    id: int
    made: datetime
    total: Decimal
    note: str | None

print("imported")
app = zkv.App("billing", timeout_s=30)
invoices = app.collection("invoices", Invoice, per_tenant=True)
"""
MADE = datetime(2026, 3, 1, 23, 30, tzinfo=UTC)
ODD, LONG = 2**53 + 1, Decimal("12345678901234567.891")
SUMS = """SELECT tenant, sum(id) AS ids, sum(total) AS total, max(made) AS made, max(note) AS note,
    [{'ids': sum(id), 'made': max(made)}] AS nested FROM invoices GROUP BY 1 ORDER BY 1 DESC; -- a comment"""


@pytest.fixture
def billing(zkv_client: zkv.Client, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Any]:
    (tmp_path / "billing.py").write_text(MODULE)
    monkeypatch.chdir(tmp_path)
    monkeypatch.syspath_prepend(tmp_path)
    monkeypatch.setattr(sys, "dont_write_bytecode", True)
    module = import_module("billing")
    for tenant, rows in {"acme": [(1, "0.10", ""), (2, "1000.20", "")], "globex": [(ODD, LONG, None)]}.items():
        module.app.tenants.create(tenant)
        with module.app.tenant(tenant):
            module.invoices.insert_many([module.Invoice(id, MADE, Decimal(total), note) for id, total, note in rows])
    yield sys.modules.pop("billing")
    module.app.client.close()


@pytest.fixture
def sql(billing: Any, capsys: pytest.CaptureFixture[str]) -> Command:
    def run_words(*words: str, code: int = 0, module: str = "billing") -> tuple[str, str]:
        capsys.readouterr()
        status = run(["sql", module, *words])
        sys.modules.pop("billing", None)
        out, err = capsys.readouterr()
        assert status == code, err
        return out, err

    return run_words


def test_table_and_json_have_exact_values(sql: Command) -> None:
    out, _ = sql("SELECT tenant, sum(total), 2026 AS year FROM invoices GROUP BY 1 ORDER BY 1", "--all-tenants")
    assert out.splitlines() == [
        "tenant             sum(total)  year",
        "acme                 1000.300  2026",
        "globex  12345678901234567.891  2026",
    ]
    query = """SELECT total, 1 / 0 AS far, 'NaN' AS text, '[0.12345678901234567891,\n1]'::JSON AS raw FROM invoices"""
    out, _ = sql(query, "--tenant", "globex", "--json")
    raw = [Decimal("0.12345678901234567891"), 1]
    assert json.loads(out, parse_float=Decimal) == [{"total": str(LONG), "far": "Infinity", "text": "NaN", "raw": raw}]


def test_parquet_has_exact_sums_and_times_in_utc(sql: Command) -> None:
    parquet, pandas = pytest.importorskip("pyarrow.parquet"), pytest.importorskip("pandas")
    assert sql(SUMS, "--all-tenants", "--out", "sums.parquet")[0] == ""
    first, _ = parquet.read_table("sums.parquet").to_pylist()
    assert first == {"tenant": "globex", "ids": ODD, "total": LONG, "made": MADE, "note": None} | {
        "nested": [{"ids": ODD, "made": MADE}]
    }
    assert str(pandas.read_parquet("sums.parquet")["made"].dtype) == "datetime64[us, UTC]"


def test_csv_and_jsonl_have_exact_values(sql: Command) -> None:
    sql(SUMS, "--all-tenants", "--out", "sums.csv", "--format", "csv")
    sql(SUMS, "--all-tenants", "--out", "sums.jsonl")
    lines, made = Path("sums.csv").read_text().splitlines(), "2026-03-01 23:30:00+00"
    nested = [{"ids": ODD, "made": made}]
    assert lines[0] == "tenant,ids,total,made,note,nested"
    assert lines[1].startswith(f"globex,{ODD},{LONG},{made},,")
    assert lines[2].startswith(f'acme,3,1000.300,{made},"",')
    assert json.loads(next(csv.DictReader(lines))["nested"]) == nested
    first, _ = map(json.loads, Path("sums.jsonl").read_text().splitlines())
    assert first == {"tenant": "globex", "ids": ODD, "total": str(LONG), "made": made, "note": None, "nested": nested}


def test_local_time_has_no_zone_beside_one_in_utc(sql: Command) -> None:
    local = "date_trunc('day', made::TIMESTAMPTZ AT TIME ZONE 'Europe/Berlin')"
    query = f"SELECT {local} AS day, max(made) AS made FROM invoices GROUP BY 1"
    sql(query, "--tenant", "acme", "--out", "days.csv", "--format", "csv")
    assert Path("days.csv").read_text() == "day,made\n2026-03-02 00:00:00,2026-03-01 23:30:00+00\n"


def test_file_named_csv_has_guards_only_on_request(sql: Command) -> None:
    row = {"=title": "=1+1", "code": "00123", "inner": "a;@b", "n": -5, "id": ODD, "share": -1.5, "none": None}
    query = "SELECT " + ", ".join(f'{"NULL" if one is None else repr(one)} AS "{name}"' for name, one in row.items())
    refusal = sql(query, "--out", "a.csv", code=2)[1]
    assert "--format csv" in refusal
    assert "xlsx" not in refusal
    assert not Path("a.csv").exists()
    sql("SELECT 'tea' AS name, -5 AS n", "--out", "a.csv")
    assert Path("a.csv").read_text("utf-8-sig").splitlines() == ["name,n", "tea,-5"]
    sql(query, "--out", "a.csv", "--format", "spreadsheet")
    text = Path("a.csv").read_bytes()
    assert f"{GUARD}=1+1".encode() in text
    assert text == b"".join(write_documents([row], Format.spreadsheet, lambda _: None))
    sql(query, "--out", "a.txt", "--format", "csv")
    assert Path("a.txt").read_text().splitlines()[1] == f"=1+1,00123,a;@b,-5,{ODD},-1.5,"
    assert "--out" in sql(query, "--format", "csv", code=2)[1]


@pytest.mark.parametrize("name", ["old.parquet", "old.csv", "old.jsonl"])
def test_failed_query_keeps_the_old_file(sql: Command, name: str) -> None:
    Path(name).write_text("old")
    late = "SELECT CASE WHEN range < 100000 THEN range ELSE error('too far') END AS n FROM range(100001)"
    assert "too far" in sql(late, "--out", name, code=2)[1]
    sql("WITH x AS (COPY (SELECT 1) TO 'other.csv') SELECT 1", "--out", name, code=2)
    assert (sorted(one.name for one in Path().iterdir()), Path(name).read_text()) == (["billing.py", name], "old")


def test_errors_say_what_to_pass(sql: Command) -> None:
    assert "pass the module that declares the app" in sql("SELECT 1", module="absent", code=2)[1]
    assert "pass --tenant NAME or --all-tenants" in sql("FROM invoices", code=2)[1]
    assert "excludes" in sql("FROM invoices", "--tenant", "acme", "--all-tenants", code=2)[1]
    assert "excludes" in sql("SELECT 1", "--out", "a.csv", "--json", code=2)[1]
    assert ".parquet" in sql("SELECT 1", "--out", "a.txt", code=2)[1]
    assert "absent/a.csv: No such file" in sql("SELECT 1", "--out", "absent/a.csv", code=1)[1]
    assert "nobody" in sql("FROM invoices", "--tenant", "nobody", code=1)[1]
    assert "read_text" in sql("FROM read_text('billing.py')", code=2)[1]


def test_it_shows_progress_and_misses_later_writes(sql: Command, billing: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    confirm = SnapshotSource.confirm

    def write_and_confirm(source: SnapshotSource) -> None:
        for tenant in "acme", "globex":
            with billing.app.tenant(tenant):
                billing.invoices.delete_many({})
        confirm(source)

    monkeypatch.setattr("zkv.documents.store.layout.limits.COPY_BATCH_ROWS", 1)
    monkeypatch.setattr(SnapshotSource, "confirm", write_and_confirm)
    monkeypatch.delattr(Follower, "next_batch")
    out, err = sql("SELECT count(*) AS n FROM invoices", "--all-tenants", "--json")
    assert json.loads(out) == [{"n": 3}]
    assert " of 3 documents" in err


@pytest.mark.slow
@pytest.mark.release
def test_parquet_of_more_than_the_memory(billing: Any) -> None:
    parquet = pytest.importorskip("pyarrow.parquet")
    query = "SELECT id, repeat(md5(range::VARCHAR), 64) AS text FROM invoices, range(100000)"  # 600 MB
    words = [sys.executable, "-m", "zkv", "sql", "billing", query, "--all-tenants", "--out", "wide.parquet"]
    # A process inherits the peak memory of its parent, so a small one starts the command.
    measure = "import resource as r, subprocess as s, sys; s.check_call(sys.argv[1:]); print(r.getrusage(-1).ru_maxrss)"
    output = subprocess.check_output([sys.executable, "-c", measure, *words], env=os.environ | {MEMORY_VARIABLE: "256"})
    assert parquet.read_metadata("wide.parquet").num_rows == 300_000
    assert int(output) < 400 * 1024  # KiB, with the interpreter
