"""Command lines of users' scripts, and the files that they import."""

import contextlib
import shlex
from pathlib import Path

from tests.released.usage.case import Case, Site, expect
from zkv.cli.main import run


def output_of(site: Site, line: str) -> str:
    """Run a command, with the case's name in place of NAME. A process for each command would take too long."""
    out, err = Path("stdout"), Path("stderr")
    with (
        out.open("w", encoding="utf-8") as stdout,
        err.open("w", encoding="utf-8") as stderr,
        contextlib.redirect_stdout(stdout),
        contextlib.redirect_stderr(stderr),
    ):
        status = run(shlex.split(line.replace("NAME", site.name)))
    assert status == 0, f"zkv {line} exited with {status}: {err.read_text('utf-8')}"
    return out.read_text("utf-8").replace(site.name, "NAME")


def script(lines: list[str], query: str, output: str, fails_in: str = "") -> Case:
    """After the lines, the command `query` must print the output."""
    return Case(
        lambda site: [output_of(site, line) for line in lines],
        lambda site: expect(output_of(site, query), output),
        fails_in,
    )


def import_file(site: Site, arguments: str, content: bytes) -> None:
    Path(arguments.split(maxsplit=1)[0]).write_bytes(content)
    output_of(site, f"import {arguments}")


def rows(arguments: str, content: bytes, wanted: dict[bytes, bytes], fails_in: str = "") -> Case:
    """The import of a file, whose name is the first argument, must give these rows."""

    def write(site: Site) -> None:
        site.client.create_table(site.name, "range")
        import_file(site, f"{arguments} --table NAME", content)

    return Case(write, lambda site: expect(dict(site.client.scan(table=site.name)), wanted), fails_in)


def document(arguments: str, content: bytes, wanted: dict[str, object], fails_in: str = "") -> Case:
    """The import of a file, whose name is the first argument, must give this document."""
    return Case(
        lambda site: import_file(site, f"{arguments} --documents files.NAME", content),
        lambda site: expect(list(site.client.documents("files")[site.name].find({}, {"_id": 0})), [wanted]),
        fails_in,
    )


CASES = {
    "put a negative number": script(["put -- NAME -5", "incr NAME --by 7"], "get NAME", "2\n"),
    "put with a TTL and a condition": script(["put NAME 'a b' --ttl 1h --if-absent"], "get NAME", "a b\n"),
    "delete a prefix": script(
        ["mput NAME/a1 1 NAME/b 2", "delete --prefix NAME/a --yes"], "scan --prefix NAME/", "NAME/b\t2\n"
    ),
    "repeat an option": script(["put NAME 1 -t default --table=default"], "get NAME", "1\n"),
    "override a timeout": script(["put NAME 1 --timeout 20 --timeout 30"], "get NAME", "1\n"),
    "override a TTL": script(["put NAME 1 --ttl 1ms --ttl 1h"], "get NAME", "1\n", fails_in="0.6.0"),
    "override a table": rows("a.csv --no-header --table default", b"k,v\n", {b"k": b"v"}, fails_in="0.6.0"),
    "export a split table": script(
        ["table create NAME --partitioner range --split g --split p", "mput a 1 z 2 -t NAME"],
        "export --table NAME",
        "a\t1\nz\t2\n",
    ),
    "tsv with a backslash": rows("a.tsv", b"a\tone\\ttwo\nb\t\n", {b"a": b"one\\ttwo", b"b": b""}),
    "csv with quotes": rows("a.csv --header", b'key,value\r\na,"x,""y""\nz"\r\n', {b"a": b'x,"y"\nz'}),
    "csv with a key column": rows("a.csv --key sku", b"sku,36\nshoe,x\n", {b"shoe": b'{"36": "x"}'}),
    "csv of Excel": document("a.csv", "name;city\r\nÅsa;Umeå\r\n".encode("utf-8-sig"), {"name": "Åsa", "city": "Umeå"}),
    "csv in cp1252": document(
        "a.csv --encoding cp1252 --decimal comma",
        "name;price\nthé;1,5\n".encode("cp1252"),
        {"name": "thé", "price": 1.5},
    ),
    "csv with text columns": document("a.csv --text a --text b", b"a,b,c\n1,2,3\n", {"a": "1", "b": "2", "c": 3}),
    "csv with dots in titles": document(
        "a.csv", b"PM2.5,Avg. price,No.\n4,9,1\n", {"PM2.5": 4, "Avg. price": 9, "No.": 1}, fails_in="0.6.0"
    ),
    "csv with nested fields": document(
        "a.csv", b"name.common,area\nPeru,5\n", {"name": {"common": "Peru"}, "area": 5}, fails_in="0.5.0"
    ),
    "csv with a year as title": document(
        "a.csv", b"country,2019\nPeru,5\n", {"country": "Peru", "2019": 5}, fails_in="0.6.0"
    ),
    "csv with sizes as titles": document(
        "a.csv", b"sku,36,38,40\nshoe,1,0,2\n", {"sku": "shoe", "36": 1, "38": 0, "40": 2}, fails_in="0.6.0"
    ),
    "jsonl of mongoexport": document("a.jsonl", b'{"n": {"$numberLong": "7"}, "a.b": [1]}\n', {"n": 7, "a.b": [1]}),
}
