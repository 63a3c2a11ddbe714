"""Import of files as spreadsheets, Windows and databases write them: the rows that the user sees, or a refusal."""

import csv
import io

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from zkv.errors import InvalidRequest
from zkv.files.formats import Format, Reading, format_of, read_lines, write_row
from zkv.files.formula_guards import BYTE_ORDER_MARK, GUARD
from zkv.files.row import ALL_FIELDS

Rows = list[tuple[str, str]]
AS_SHOWN = Reading()
PEOPLE = [("user1", "Ada"), ("user2", "Grace")]


def read(data: bytes, form: Format = Format.csv, reading: Reading = AS_SHOWN) -> Rows:
    lines = list(read_lines(io.BytesIO(data), form, reading))
    assert [line.fault for line in lines if line.fault] == []
    return [(line.key.decode(), line.value.decode()) for line in lines]


def refusal(data: bytes, form: Format = Format.csv, reading: Reading = AS_SHOWN) -> str:
    with pytest.raises(InvalidRequest) as refused:
        read(data, form, reading)
    return str(refused.value)


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
@pytest.mark.parametrize("end", ["\n", "\r\n"])
@pytest.mark.parametrize("delimiter", [",", ";", "\t", "|"])
def test_csv_of_spreadsheet_gives_rows_as_shown(delimiter: str, end: str, encoding: str) -> None:
    for text in ("user1{0}Ada{1}user2{0}Grace{1}", '"user1"{0}"Ada"{1}{1}{0}{1}  {1}"user2"{0}"Grace"{1}'):
        assert read(text.format(delimiter, end).encode(encoding)) == PEOPLE


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
def test_tsv_of_windows_gives_rows_as_shown(encoding: str) -> None:
    assert read("user1\tAda\r\n\r\nuser2\tGrace\r\n".encode(encoding), Format.tsv) == PEOPLE


def test_separator_line_of_excel_sets_delimiter() -> None:
    assert read(b"sep=;\r\nprice:1;1,50\r\nprice:2;2,25\r\n") == [("price:1", "1,50"), ("price:2", "2,25")]


@pytest.mark.parametrize(
    ("text", "cause", "option"),
    [
        ("price:1;1,50\r\nprice:2;2,25\r\n", "can be a comma or a semicolon", "--delimiter semicolon"),
        ("id,name\r\n1,Ada\r\n2,Grace\r\n", "looks like a header: id, name", "--header"),
        ("nr,person\r\n1,Ada\r\n2,Grace\r\n", "looks like a header: nr, person", "--no-header"),
        ("User,Email\r\nada,a@x\r\n", "looks like a header: User, Email", "--no-header"),
        ("id,name,city\r\nu1,Ada,London\r\n", "the file has 3 columns", "--key COLUMN"),
        ("People,\r\n,\r\nuser1,Ada\r\n", "looks like a title: People", "--no-header"),
        ("user1, Ada\nuser2, Grace\n", "a space follows the comma", "--delimiter comma"),
    ],
)
def test_ambiguous_csv_is_refused_with_option(text: str, cause: str, option: str) -> None:
    message = refusal(text.encode())
    assert cause in message
    assert option in message


def test_option_settles_ambiguous_csv() -> None:
    prices = b"price:1;1,50\r\nprice:2;2,25\r\n"
    assert read(prices, reading=Reading(delimiter="semicolon")) == [("price:1", "1,50"), ("price:2", "2,25")]
    assert read(prices, reading=Reading(delimiter=","))[0] == ("price:1;1", "50")
    titled = b"id,name\r\n1,Ada\r\n2,Grace\r\n"
    assert read(titled, reading=Reading(header=True)) == [("1", "Ada"), ("2", "Grace")]
    assert read(titled, reading=Reading(header=False))[0] == ("id", "name")
    assert read(b"a, 1\nb, 2\n", reading=Reading(delimiter=", ")) == [("a", "1"), ("b", "2")]


@pytest.mark.parametrize("form", [Format.tsv, Format.csv, Format.jsonl])
def test_text_in_windows_1252_is_refused_with_option(form: Format) -> None:
    data = write_row(form)(b"city", "Zürich €".encode()).decode().encode("cp1252")
    assert "is not UTF-8 (byte 0xfc)" in refusal(data, form)
    assert "such as cp1252" in refusal(data, form)
    assert read(data, form, Reading(encoding="cp1252")) == [("city", "Zürich €")]


def test_table_in_windows_1252_is_refused_with_option() -> None:
    reading = Reading(key="id")
    assert "line 2 is not UTF-8" in refusal("id,city\n1,Zürich\n".encode("cp1252"), reading=reading)
    assert "line 1 is not UTF-8" in refusal("id,größe\n1,2\n".encode("cp1252"), reading=reading)


@pytest.mark.parametrize("encoding", ["utf-16-le", "utf-16-be", "utf-32-le"])
def test_wide_encoding_without_mark_is_refused_with_option(encoding: str) -> None:
    data = "user1,Ada\r\nАда,Grace\r\n".encode(encoding)  # noqa: RUF001  # these bytes are valid UTF-8 too
    assert "use --encoding" in refusal(data)
    assert read(data, reading=Reading(encoding=encoding))[0] == PEOPLE[0]


@pytest.mark.parametrize("value", [b"\x01\xff", b"\xc3\xa9\xc3\xa9\xe9", b"\0\0\0\x07"])
@pytest.mark.parametrize(
    ("form", "start", "row"),
    [
        (Format.tsv, b"", b"=a\t%b\n"),
        (Format.csv, b"", b"=a,%b\r\n"),
        (Format.spreadsheet, BYTE_ORDER_MARK, GUARD.encode() + b"=a,%b\r\n"),
    ],
)
def test_bytes_need_a_mark_or_the_option(form: Format, start: bytes, row: bytes, value: bytes) -> None:
    def rows(data: bytes, encoding: str | None) -> list[tuple[bytes, bytes]]:
        lines = read_lines(io.BytesIO(start + data), format_of(f"a.{form}", Format.csv), Reading(encoding))
        return [(line.key, line.value) for line in lines]

    marked = write_row(form)(b"=a", value)
    assert "--encoding binary" in refusal(start + row % value, form)
    assert rows(row % value + marked, "binary") == [(b"=a", value)] * 2
    assert rows(marked, None) == [(b"=a", value)]


def test_very_long_line_must_be_utf8_too(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("zkv.files.row._LINE_MAX", 5)
    lines = read_lines(io.BytesIO("a\tééé\n".encode() + b"b\tlong \xe9\n"), Format.tsv)
    assert b"".join(next(lines).parts or ()) == "ééé".encode()
    with pytest.raises(ValueError, match="--encoding"):
        list(next(lines).parts or ())


def test_any_field_of_json_must_be_utf8() -> None:
    assert "line 1 is not UTF-8" in refusal(b'{"id": 1, "city": "Z\xfcrich"}\n', Format.jsonl, Reading(key="id"))


def test_lone_carriage_returns_in_json_lines_are_named() -> None:
    (line,) = read_lines(io.BytesIO(b'{"id": 1}\r{"id": 2}\r'), Format.jsonl, Reading(key="id"))
    assert "end in a carriage return alone" in line.fault


@pytest.mark.parametrize(
    "text",
    [
        "Account:;Main\nPeriod:;January\n\nDate;Text;Amount\n02.01.2024;Rent;-800,00\n05.01.2024;Tea;-4,50\n",
        "Account:;Main\nDate;Text;Amount\n02.01.2024;Rent;-800,00\n05.01.2024;Tea;-4,50\n",
        "Station,Harbour\nUnit,mm\n\nDate,Rain\n2024-01-01,0.5\n2024-01-02,12.0\n",
    ],
)
def test_labels_above_the_header_are_refused(text: str) -> None:
    assert "use --skip-lines" in refusal(text.encode(), reading=Reading(key=ALL_FIELDS))


def test_empty_row_above_data_or_with_the_option_is_skipped() -> None:
    assert len(read(b"id,rain\n\na,1\n\nb,2\nc,3\n", reading=Reading(key=ALL_FIELDS))) == 3
    assert len(read(b"id,rain\n\na,dry\nb,2\nc,3\n", reading=Reading(key=ALL_FIELDS, header=True))) == 3


def test_unknown_or_wrong_encoding_is_refused() -> None:
    assert "there is no encoding 'latin-99'" in refusal(b"a,1\n", reading=Reading(encoding="latin-99"))
    assert "the file is not utf-8" in refusal(b"a,\xff\n", reading=Reading(encoding="utf-8"))


@pytest.mark.parametrize(
    "text",
    [
        'user1\t"Doe, John"\r\n',  # Excel quotes a field with a comma
        'user1\t"the ""first"""\n',
        'user1\t"two\nlines\there"\n',
        '"user1"\t"Ada"\n',
    ],
)
def test_quotes_of_spreadsheet_in_tsv_are_refused(text: str) -> None:
    assert "--format csv --delimiter tab" in refusal(text.encode(), Format.tsv)


def test_header_in_tsv_of_windows_is_refused() -> None:
    assert "--format csv --delimiter tab --header" in refusal(b"id\tname\r\nu1\tAda\r\n", Format.tsv)


def test_json_text_in_tsv_keeps_quotes() -> None:
    assert read(b'name\t"Ada"\nempty\t""\n', Format.tsv) == [("name", '"Ada"'), ("empty", '""')]


def test_lone_carriage_returns_in_tsv_are_refused() -> None:
    assert "end in a carriage return alone" in refusal(b"user1\tAda\ruser2\tGrace\r", Format.tsv)


def test_text_like_a_formula_is_kept() -> None:
    rows = [("=1+1", "+49 30"), ("@home", "-5"), ("007", "'1")]
    assert read("".join(f"{key},{value}\r\n" for key, value in rows).encode()) == rows


def test_key_column_makes_json_object_of_other_columns() -> None:
    data = 'name;email;age;\r\nAda;ada@x;36;\r\n"Grace ""G""";grace@x;1,5;\r\n'.encode("utf-8-sig")
    assert read(data, reading=Reading(key="email")) == [
        ("ada@x", '{"name": "Ada", "age": "36"}'),
        ("grace@x", '{"name": "Grace \\"G\\"", "age": "1,5"}'),
    ]
    assert "no column 'mail': name, email, age" in refusal(data, reading=Reading(key="mail"))
    assert "a column twice" in refusal(b"a,a\r\n1,2\r\n", reading=Reading(key="a"))
    assert read(b"", reading=Reading(key="a")) == []


def test_missing_last_cell_is_empty_and_further_cell_has_reason() -> None:
    short, long = read_lines(io.BytesIO(b"id,a,b\n4,5\n1,2,3,4\n"), Format.csv, Reading(key="id"))
    assert (short.value, short.fault) == (b'{"a": "5", "b": ""}', "")
    assert long.fault.startswith("4 columns, but names for 3")


def test_documents_of_mongoexport_keep_their_values() -> None:
    documents = ['{"_id":{"$oid":"5f1d"},"n":1.10,"tags":["a", "b"]}', '{"_id":7,"n":12345678901234567890}']
    expected = [("5f1d", '{"n": 1.10, "tags": ["a", "b"]}'), ("7", '{"n": 12345678901234567890}')]
    for text in ("\n".join(documents), f"[{','.join(documents)}]", "[\n" + ",\n".join(documents) + "\n]\n"):
        assert read(text.encode(), Format.jsonl, Reading(key="_id")) == expected
        assert "use --key FIELD" in refusal(text.encode(), Format.jsonl)


def test_json_array_larger_than_a_chunk_is_read() -> None:
    rows = [(f"k{number}", "v" * number) for number in range(600)]
    text = ",\n".join(f'{{"key": "{key}", "value": "{value}"}}' for key, value in rows)
    lines = list(read_lines(io.BytesIO(f"[{text}]".encode()), Format.jsonl))
    assert [(line.number, line.key.decode(), line.value.decode()) for line in lines] == [
        (number, *row) for number, row in enumerate(rows, 1)
    ]


@pytest.mark.parametrize("text", ["[", '[{"key": "a", "value": "1"}', '[{"key": "a", "value": "1"},]', "[] []", "[}"])
def test_invalid_json_array_is_refused(text: str) -> None:
    assert "line 1" in refusal(text.encode(), Format.jsonl)


@pytest.mark.parametrize(
    ("name", "form"), [("a.csv", "csv"), ("A.CSV", "csv"), ("a.json", "jsonl"), ("a.txt", "tsv"), ("-", "tsv")]
)
def test_name_of_file_gives_format(name: str, form: str) -> None:
    assert format_of(name) == form


TEXT = st.text(alphabet="ab1 ,;|\t\"'=\néüß", max_size=8)


@pytest.mark.slow
@given(
    rows=st.lists(st.tuples(TEXT.filter(bool), TEXT), min_size=1, max_size=6),
    delimiter=st.sampled_from(",;\t|"),
    quoting=st.sampled_from([csv.QUOTE_MINIMAL, csv.QUOTE_ALL]),
    end=st.sampled_from(["\n", "\r\n"]),
    encoding=st.sampled_from(["utf-8", "utf-8-sig", "utf-16", "utf-16-le", "cp1252"]),
    is_tsv=st.booleans(),
)
@settings(max_examples=600, derandomize=True)
def test_rows_of_csv_writer_are_equal_or_refused(
    rows: Rows, delimiter: str, quoting: int, end: str, encoding: str, is_tsv: bool
) -> None:
    out = io.StringIO()
    csv.writer(out, delimiter=delimiter, quoting=quoting, lineterminator=end).writerows(rows)  # type: ignore[arg-type]  # an int
    form = Format.tsv if is_tsv and delimiter == "\t" else Format.csv
    try:
        lines = list(read_lines(io.BytesIO(out.getvalue().encode(encoding)), form))
    except InvalidRequest:
        return
    found = [(line.key.decode(), line.value.decode()) for line in lines if not line.fault]
    assert found == rows or (len(found) < len(lines) and set(found) <= set(rows))
