"""The names of csv columns: files without a header, dotted titles, short rows and unusable titles."""

import json
from collections.abc import Callable
from pathlib import Path

import pytest

from zkv.cli.main import run

Import = Callable[..., tuple[int, list[dict], str]]


@pytest.fixture
def imported(tmp_path: Path, capfd: pytest.CaptureFixture[str]) -> Import:
    """Gives the exit code, the documents and the messages of a dry run."""

    def dry_run(content: str, options: str = "") -> tuple[int, list[dict], str]:
        (tmp_path / "a.csv").write_text(content)
        status = run(["import", str(tmp_path / "a.csv"), "--dry-run", "--raw", "--documents", "a.b", *options.split()])
        shown = capfd.readouterr()
        return status, [json.loads(line) for line in shown.out.splitlines()], shown.err

    return dry_run


@pytest.mark.parametrize(
    "content",
    [
        '1,"North",-6.08\n2,"South",-5.2\n',
        "1,North\n",
        "7\n8\n",
        "1,2,3\n4,5,6\n",
        "Grace,1906\nAda,1815\n",
        "1,NA,null\n2,5,6\n",
        "Ada,ada@example.org\nBob,bob@example.org\n",
        "Ada;2020-01-02\nBob;2021-03-04\n",
        "Ada,1906,1992\nBob,1912,1954\n",
        "Ada,Madrid\nBob,Madrid\n",
        "Ada,Paris\nBob,Rome\n",
        "sku,36,38\na,1,2\n",
    ],
)
def test_file_without_a_header_loses_no_record(imported: Import, content: str) -> None:
    status, found, told = imported(content)
    assert (status, found) == (2, [])
    assert "--no-header" in told
    for options, skipped in [("--no-header", 0), ("--fields a,b,c", 0), ("--header", 1)]:
        status, found, _ = imported(content, options)
        assert (status, len(found)) == (0, content.count("\n") - skipped)


@pytest.mark.parametrize(
    ("content", "options", "documents"),
    [
        (
            "1,a\n2,b,c\n",
            "--no-header",
            [{"field0": 1, "field1": "a", "field2": ""}, {"field0": 2, "field1": "b", "field2": "c"}],
        ),
        ("1,a\n", "--no-header --fields n,m.x --key n", [{"_id": 1, "m": {"x": "a"}}]),
        ("a,a,\n1,2,3\n", "--header --fields a,b,c", [{"a": 1, "b": 2, "c": 3}]),
        ("land,2019,2020\nES,4,5\n", "--header", [{"land": "ES", "2019": 4, "2020": 5}]),
        ("land,1/22/20,1/23/20\nES,4,5\n", "--header", [{"land": "ES", "1/22/20": 4, "1/23/20": 5}]),
        ("land,25%,50%\nES,4,5\n", "--header", [{"land": "ES", "25%": 4, "50%": 5}]),
        ("land,2020\nES,4\n", "--key land", [{"_id": "ES", "2020": 4}]),
        ("country,2019\nPeru,2000\n", "--header", [{"country": "Peru", "2019": 2000}]),
        ("Land,2019\nPeru,5\n", "--header", [{"Land": "Peru", "2019": 5}]),
        ("sku,36,38\na,1,2\n", "--header", [{"sku": "a", "36": 1, "38": 2}]),
        ("0,1,2\n7,5,9\n", "--header", [{"0": 7, "1": 5, "2": 9}]),
        ("PM2.5,Avg. price,w (lb.)\n1,2,3\n", "", [{"PM2.5": 1, "Avg. price": 2, "w (lb.)": 3}]),
        ("a.zip code,a.e-mail,a.2019\n1,2,3\n", "", [{"a": {"zip code": 1, "e-mail": 2, "2019": 3}}]),
        ("price,price.1\n1,2\n", "", [{"price": 1, "price.1": 2}]),
        ("id,name\n1\n2", "", [{"id": 1, "name": ""}, {"id": 2, "name": ""}]),
        ("_id,1,2\nx,4,5\n", "", [{"_id": "x", "1": 4, "2": 5}]),
        ("a.b,c,a.d.e\n1,2,3\n", "--text a.b", [{"a": {"b": "1", "d": {"e": 3}}, "c": 2}]),
        ("a.b,a.c\n1,2\n", "--key a.b", [{"_id": 1, "a": {"c": 2}}]),
        ("a,b,c\n1,2,x\n3\n", "", [{"a": 1, "b": 2, "c": "x"}, {"a": 3, "b": None, "c": ""}]),
    ],
)
def test_columns_become_fields(imported: Import, content: str, options: str, documents: list[dict]) -> None:
    assert imported(content, options)[:2] == (0, documents)


@pytest.mark.parametrize(
    ("content", "options", "status", "advice"),
    [
        ("a,a\n1,2\n", "", 2, "--header --fields"),
        ("a,,,b\n1,2,3,4\n", "", 2, "--header --fields"),
        ("a,b,\n1,2,3\n", "", 1, "--header --fields"),
        (",a\n1,2\n", "", 0, "--header --fields"),
        ("No.,a\n1,2\n", "", 0, "keeps its dots"),
        ("a.b.c,a.b\n1,2\n", "", 0, "keeps its dots"),
        ("_id.a,b\n1,2\n", "--key b", 0, "keeps its dots"),
        ("_id,a.b\n1,2\n", "", 0, "become nested"),
        ("Grace,1906,1992\nAda,1815,1852\n", "", 2, "--no-header"),
        ("id,name,city\n1,Ada,London\n2,Bo", "", 1, "cut off"),
        ("a,b\n1,2\n", "--fields x,y", 2, "--header to skip it"),
        ("1,2\n", "--fields x,x", 2, "its own name"),
        ("1,2\n", "--fields x", 1, "name all with --fields"),
        ("{}\n", "--fields x --format jsonl", 2, "csv files"),
    ],
)
def test_unusable_names_get_advice(imported: Import, content: str, options: str, status: int, advice: str) -> None:
    found, _, told = imported(content, options)
    assert found == status
    assert advice in told


@pytest.mark.parametrize("end", ["\n", "\r\n", "\r"])
@pytest.mark.parametrize(
    ("above", "named"),
    [
        ("Statement\n", "line 1 stands above the header 'Date, Amount': 'Statement'"),
        ("Account:;Main\nUnit:;EUR\n\n", "lines 1 to 3 stand above the header 'Date, Amount': 'Account:, Main', 'Unit"),
        ('"Two\nlines"\n\n', "lines 1 to 3 stand"),
    ],
)
def test_lines_above_the_header_are_named_with_the_option_that_skips_them(
    imported: Import, above: str, named: str, end: str
) -> None:
    content = (above + "Date;Amount\n02.01.2024;-8,5\n05.01.2024;21,25\n06.01.2024;1\n").replace("\n", end)
    option = f"--skip-lines {above.count(chr(10))}"
    status, found, told = imported(content)
    assert (status, found) == (2, [])
    assert named in told
    assert option in told
    status, found, _ = imported(content, option)
    assert (status, [one["Amount"] for one in found]) == (0, [-8.5, 21.25, 1])


def test_a_column_that_an_option_names_shows_the_header(imported: Import) -> None:
    assert imported("first,last\nAda,King\n", "--text last")[:2] == (0, [{"first": "Ada", "last": "King"}])


@pytest.mark.parametrize("content", ['{"a": 1}\r{"a": 2}\r', '{"a": 1}\r\r{"a": {"b": 2}}'])
def test_json_lines_that_end_in_a_return_are_refused_with_that_cause(imported: Import, content: str) -> None:
    status, found, told = imported(content, "--format jsonl")
    assert (status, found) == (1, [])
    assert "carriage return" in told
