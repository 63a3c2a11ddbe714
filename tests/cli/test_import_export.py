"""Import and export on a real cluster. The input has the names of all Unicode characters."""

import io
import itertools
import json
import signal
import subprocess
import sys
import threading
import unicodedata
from collections.abc import Iterator
from pathlib import Path
from typing import IO

import pytest
from bson import Timestamp

from tests.cluster.waits import wait_until
from zkv.cli.file_progress import writing
from zkv.cli.main import run
from zkv.documents.values.order import Verbatim
from zkv.testing import Cluster

pytestmark = pytest.mark.cluster

NAMES = sorted(
    f"{number:06X}\t{name}\n".encode()
    for number in range(sys.maxunicode + 1)
    if (name := unicodedata.name(chr(number), None)) is not None
)


@pytest.fixture(scope="module")
def names_table(zkv_cluster: Cluster, tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    """A table with the rows of NAMES, written by `zkv import`."""
    source = tmp_path_factory.mktemp("names") / "names.tsv"
    source.write_bytes(b"".join(NAMES))
    with zkv_cluster.client() as client:
        client.create_table("names")
    assert run(["import", str(source), "--table", "names", "--address", zkv_cluster.address]) == 0
    yield "names"
    with zkv_cluster.client() as client:
        client.drop_table("names")


def export(cluster: Cluster, target: Path, *words: str) -> list[bytes]:
    """Run `zkv export` and return the sorted lines."""
    assert run(["export", str(target), "--address", cluster.address, *words]) == 0
    return sorted(target.read_bytes().splitlines(keepends=True))


def test_unicode_names_survive_import_and_export(names_table: str, zkv_cluster: Cluster, tmp_path: Path) -> None:
    assert len(NAMES) > 130_000
    assert export(zkv_cluster, tmp_path / "out.tsv", "--table", names_table) == NAMES


def test_export_prefix_selects_rows(names_table: str, zkv_cluster: Cluster, tmp_path: Path) -> None:
    expected = [line for line in NAMES if line.startswith(b"01F6")]
    assert len(expected) > 200
    assert export(zkv_cluster, tmp_path / "out.tsv", "--table", names_table, "--prefix", "01F6") == expected


def test_failed_export_keeps_old_file(zkv_cluster: Cluster, tmp_path: Path) -> None:
    (tmp_path / "out.tsv").write_text("yesterday\t1\n")
    assert run(["export", str(tmp_path / "out.tsv"), "--table", "nowhere", "--address", zkv_cluster.address]) == 1
    assert [(path.name, path.read_text()) for path in tmp_path.iterdir()] == [("out.tsv", "yesterday\t1\n")]


def test_concurrent_exports_do_not_mix(tmp_path: Path) -> None:
    (tmp_path / "out.tsv").write_text("yesterday\t1\n")
    with writing(str(tmp_path / "out.tsv")) as slow:
        slow.write(b"slow\t1\n")
        with writing(str(tmp_path / "out.tsv")) as fast:
            fast.write(b"fast\t1\n")
        slow.write(b"slow\t2\n")
        assert [path.read_bytes() for path in tmp_path.glob("*.tsv")] == [b"fast\t1\n"]
    assert [path.read_bytes() for path in tmp_path.iterdir()] == [b"slow\t1\nslow\t2\n"]


@pytest.mark.parametrize("form", ["csv", "jsonl"])
def test_csv_and_jsonl_carry_same_rows(form: str, names_table: str, zkv_cluster: Cluster, tmp_path: Path) -> None:
    part = ["--prefix", "000"]
    export(zkv_cluster, tmp_path / "out", "--table", names_table, "--format", form, *part)
    with zkv_cluster.client() as client:
        client.create_table(form)
    words = ["import", str(tmp_path / "out"), "--format", form, "--table", form, "--address", zkv_cluster.address]
    assert run(words) == 0
    assert export(zkv_cluster, tmp_path / "again.tsv", "--table", form) == [
        line for line in NAMES if line.startswith(b"000")
    ]


def test_import_reports_rejected_lines_and_writes_others(
    zkv_cluster: Cluster, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    text = b"one\t1\nno tab\n" + b"k" * 5000 + b"\tv\ntwo\t2\none\tlast wins"
    monkeypatch.setattr(sys, "stdin", io.TextIOWrapper(io.BytesIO(text)))
    assert run(["import", "--address", zkv_cluster.address]) == 1
    assert capsys.readouterr().err.splitlines() == [
        "3 rows imported, 2 lines rejected",
        "1 of these rows replaced an earlier row with the same key, so 2 keys are stored; "
        "line 5 is the first, with 'one'",
        "line 2: no TAB between key and value",
        "line 3: the key has 5,000 bytes; the maximum is 4,096",
    ]
    with zkv_cluster.client() as client:
        assert client.mget(["one", "two"]) == {b"one": b"last wins", b"two": b"2"}


def test_import_json_report_lists_rejected_lines(
    zkv_cluster: Cluster, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(sys, "stdin", io.TextIOWrapper(io.BytesIO(b"a,1\nb\n")))
    assert run(["import", "--format", "csv", "--json", "--address", zkv_cluster.address]) == 1
    assert json.loads(capsys.readouterr().out) == {
        "repeated": 0,
        "rows": 1,
        "refused": 1,
        "lines": [{"line": 2, "why": "1 columns; expected 2"}],
    }


@pytest.mark.parametrize("is_busy", [False, True], ids=["waiting for rows", "busy"])
def test_interrupted_import_reports_rows_written(is_busy: bool, zkv_cluster: Cluster) -> None:
    table = f"interrupted-{is_busy}"
    words = ["import", "--table", table, "--address", zkv_cluster.address]
    # A test run in the background can have SIGINT ignored, which child processes inherit.
    with_sigint = (
        "import signal; signal.signal(signal.SIGINT, signal.default_int_handler); from zkv.__main__ import main; "
    )
    command = [sys.executable, "-c", f"{with_sigint} main()", *words]
    with zkv_cluster.client() as client:
        client.create_table(table)
        with subprocess.Popen(command, stdin=subprocess.PIPE, stderr=subprocess.PIPE, bufsize=0) as importing:
            assert importing.stdin is not None
            writer = threading.Thread(target=write_rows, args=(importing.stdin, None if is_busy else 1_200))
            writer.start()
            wait_until(lambda: client.get("row 0", table=table) is not None, "some rows are written")
            importing.send_signal(signal.SIGINT)
            assert importing.wait(30) == 130
            writer.join()
            assert importing.stderr is not None
            output = importing.stderr.read().decode().splitlines()
        rows = {int(key.split()[1]) for key, _ in client.scan(table=table)}
        client.drop_table(table)
    assert output[-1] == f"{len(rows):,} rows imported, 0 lines rejected"
    assert rows == set(range(len(rows))), "the rows from the start of the input, without a gap"


def write_rows(target: IO[bytes], count: int | None) -> None:
    """Write `count` rows, or with None until the pipe is closed."""
    try:
        for number in itertools.count() if count is None else range(count):
            target.write(b"row %d\t%d\n" % (number, number))
    except BrokenPipeError:
        assert count is None


def test_import_into_missing_table_rejects_each_line(
    zkv_cluster: Cluster, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(sys, "stdin", io.TextIOWrapper(io.BytesIO(b"a\t1\nb\t2\n")))
    assert run(["import", "--table", "nowhere", "--address", zkv_cluster.address]) == 1
    output = capsys.readouterr().err.splitlines()
    assert output[0] == "0 rows imported, 2 lines rejected"
    assert [line.partition("; ")[0] for line in output[1:]] == [
        f"line {number}: there is no table 'nowhere'" for number in (1, 2)
    ]


def test_refused_file_writes_nothing(zkv_cluster: Cluster, capsys: pytest.CaptureFixture[str], tmp_path: Path) -> None:
    (tmp_path / "prices.csv").write_text("price:1;1,50\nprice:2;2,25\n")
    assert run(["import", str(tmp_path / "prices.csv"), "--address", zkv_cluster.address]) == 2
    assert capsys.readouterr().err == (
        "zkv: the delimiter can be a comma or a semicolon; nothing was written; "
        "use --delimiter comma or --delimiter semicolon\n"
    )


def test_file_refused_in_the_middle_reports_rows_written(
    zkv_cluster: Cluster, capsys: pytest.CaptureFixture[str], tmp_path: Path
) -> None:
    rows = b"".join(b"refused:%d\t%d\n" % (number, number) for number in range(3_000))
    (tmp_path / "rows.tsv").write_bytes(rows + b"city\tZ\xfcrich\n")
    assert run(["import", str(tmp_path / "rows.tsv"), "--address", zkv_cluster.address]) == 2
    report, reason = capsys.readouterr().err.splitlines()
    with zkv_cluster.client() as client:
        written = sum(1 for _ in client.scan(prefix="refused:"))
    assert 0 < written <= 3_000
    assert report == f"{written:,} rows imported, 0 lines rejected"
    assert f"line 3001 is not UTF-8 (byte 0xfc); {written:,} rows before it were written; use --encoding" in reason


def test_dry_run_prints_first_rows_without_cluster(capfdbinary: pytest.CaptureFixture[bytes], tmp_path: Path) -> None:
    (tmp_path / "users.csv").write_text("id,name\n" + "".join(f"u{number},Ada\n" for number in range(50)))
    words = ["import", str(tmp_path / "users.csv"), "--key", "id", "--dry-run", "--address", "127.0.0.1:1"]
    assert run(words) == 0
    lines = capfdbinary.readouterr().out.splitlines()
    assert (len(lines), lines[0]) == (10, b'u0\t{"name": "Ada"}')


def test_option_for_another_format_is_refused(capsys: pytest.CaptureFixture[str]) -> None:
    assert run(["import", "--delimiter", ";"]) == 2
    assert "add --format csv" in capsys.readouterr().err


def test_last_of_repeated_keys_wins(zkv_cluster: Cluster, capsys: pytest.CaptureFixture[str], tmp_path: Path) -> None:
    rows = [(number % 700 if number < 9_000 else number % 3, number) for number in range(12_000)]
    (tmp_path / "rows.csv").write_text("".join(f"repeated:{key},{value}\n" for key, value in rows))
    assert run(["import", str(tmp_path / "rows.csv"), "--address", zkv_cluster.address]) == 0
    assert capsys.readouterr().err == (
        "12,000 rows imported, 0 lines rejected\n11,300 of these rows replaced an earlier row with the same key, "
        "so 700 keys are stored; line 701 is the first, with 'repeated:0'\n"
    )
    with zkv_cluster.client() as client:
        found = dict(client.scan(prefix="repeated:"))
    assert found == {b"repeated:%d" % key: b"%d" % value for key, value in rows}


@pytest.mark.parametrize(("name", "start"), [("r.csv", '\ufeffk,"a'), ("r.JSONL", '{"key"'), ("r", "k\ta")])
def test_export_goes_by_the_name_as_import_does(zkv_cluster: Cluster, tmp_path: Path, name: str, start: str) -> None:
    path, options = tmp_path / name, ["--address", zkv_cluster.address]
    with zkv_cluster.client() as client:
        client.put("k", "a\r\nb")
        assert run(["export", str(path), "--prefix", "k", *options]) == 0
        assert path.read_text().startswith(start)
        client.delete("k")
        assert run(["import", str(path), *options]) == 0
        assert client.get("k") == b"a\r\nb"
        client.delete("k")


def test_collection_is_exported_and_imported(zkv_cluster: Cluster, tmp_path: Path) -> None:
    given = [{"_id": number, "name": f"item {number}", "price": number / 4} for number in range(300)]
    options = ["--address", zkv_cluster.address, "--documents"]
    with zkv_cluster.client() as client:
        database = client.documents("exports")
        database.source.insert_many(given)
        for ending in ("jsonl", "csv"):
            assert run(["export", str(tmp_path / f"d.{ending}"), *options, "exports.source"]) == 0
            assert run(["import", str(tmp_path / f"d.{ending}"), *options, f"exports.{ending}"]) == 0
            assert database[ending].find(sort=[("_id", 1)]).to_list() == given
        exact = {"_id": 1, "saved": {"$regex": "^tea"}, "old": Verbatim(None, 6, b"")}
        database.exact.insert_one(exact)
        assert run(["export", str(tmp_path / "e.jsonl"), *options, "exports.exact"]) == 0
        with (tmp_path / "e.jsonl").open("a") as file:
            file.write('{"_id": 2, "at": {"$timestamp": {"t": 0, "i": 0}}}')
        assert run(["import", str(tmp_path / "e.jsonl"), *options, "exports.again"]) == 0
        first, second = database.again.find(sort=[("_id", 1)])
        assert (first, second["at"]) == (database.exact.find_one({"old": {"$type": "undefined"}}), Timestamp(0, 0))
        assert database.again.count_documents({"old": {"$type": "undefined"}}) == 1
    assert run(["export", str(tmp_path / "none.jsonl"), *options, "exports.misspelt"]) == 2
    assert not (tmp_path / "none.jsonl").exists()
