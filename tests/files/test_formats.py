"""Encoding and decoding of rows as tsv, csv and jsonl."""

import io
import tracemalloc
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from zkv import limits
from zkv.files import row
from zkv.files.formats import Format, Line, json_field, read_lines, write_long_row, write_row, write_tsv

AWKWARD = st.binary(max_size=40) | st.text(alphabet='a\t\n\r"\\,\x10nt\0é', max_size=20).map(str.encode)
_ONE_KEY = "an object needs either `key` or `key_base64`"
_BAD_ESCAPE = "invalid escape: DLE (0x10) needs `n`, `t` or DLE after it"
ROWS = st.lists(st.tuples(AWKWARD.filter(bool), AWKWARD), max_size=12)


def read(text: bytes, form: Format) -> list[Line]:
    return list(read_lines(io.BytesIO(text), form))


@pytest.mark.slow
@pytest.mark.parametrize("form", list(Format))
@given(rows=ROWS)
def test_arbitrary_bytes_survive_round_trip(form: Format, rows: list[tuple[bytes, bytes]]) -> None:
    text = b"".join(write_row(form)(key, value) for key, value in rows)
    assert [(line.key, line.value, line.fault) for line in read(text, form)] == [(*row, "") for row in rows]


@pytest.mark.release
@pytest.mark.parametrize("form", list(Format))
@pytest.mark.parametrize("byte", [b"\n", b"\x10", b'"', b"\0"])
def test_longest_value_survives_round_trip(form: Format, byte: bytes) -> None:
    value = byte * limits.VALUE_BYTES_MAX
    assert read(write_row(form)(b"key", value), form) == [Line(1, b"key", value)]


@given(rows=ROWS)
def test_tsv_row_is_one_line(rows: list[tuple[bytes, bytes]]) -> None:
    text = b"".join(write_row(Format.tsv)(key, value) for key, value in rows)
    assert text.count(b"\n") == len(rows)


def test_plain_tsv_text_is_unchanged() -> None:
    text = b'C:\\new\\table\t"quoted", \\n and \ta TAB\r\n0041\tLATIN CAPITAL LETTER A\nempty\t\n\xc3\xa9\t\0\n'
    assert b"".join(write_tsv(line.key, line.value) for line in read(text, Format.tsv)) == text


def test_last_line_without_newline_is_read() -> None:
    assert read(b"a\t1\nb\t2", Format.tsv) == [Line(1, b"a", b"1"), Line(2, b"b", b"2")]


@pytest.mark.parametrize(
    ("form", "text", "fault"),
    [
        (Format.tsv, b"no tab\n", "no TAB between key and value"),
        (Format.tsv, b"\tvalue\n", "the key is empty"),
        (Format.tsv, b"a\x10x\tvalue\n", _BAD_ESCAPE),
        (Format.tsv, b"key\tends with \x10\n", _BAD_ESCAPE),
        (Format.tsv, b"k" * (limits.KEY_BYTES_MAX + 1) + b"\tv\n", "the key has 4,097 bytes; the maximum is 4,096"),
        (Format.csv, b"k," + b"v" * 1_048_577, "the value has 1,048,577 bytes; the maximum is 1,048,576"),
        (Format.csv, b"one\n", "1 columns; expected 2"),
        (Format.csv, b"one,two,three\n", "3 columns; expected 2"),
        (Format.csv, b'a,"b"c\n', "',' expected after '\"'"),
        (Format.jsonl, b"{\n", "Input data was truncated"),
        (Format.jsonl, b'{"key": "a", "value": 1}\n', "Expected `str | null`, got `int` - at `$.value`"),
        (Format.jsonl, b'{"key": "a", "vlaue": "b"}\n', "Object contains unknown field `vlaue`"),
        (Format.jsonl, b'{"key": "a"}\n', "an object needs either `value` or `value_base64`"),
        (Format.jsonl, b'{"key": "a", "key_base64": "YQ==", "value": ""}\n', _ONE_KEY),
        (Format.jsonl, b'{"key_base64": "?", "value": ""}\n', "`key_base64`: Only base64 data is allowed"),
        (Format.jsonl, b"[" * 100_000 + b"\n", "Expected `object`, got `array`"),
    ],
)  # fmt: skip
def test_invalid_line_has_reason_and_next_line_is_read(form: Format, text: bytes, fault: str) -> None:
    good = write_row(form)(b"key", b"value")
    lines = read(good + text.removesuffix(b"\n") + b"\n" + good, form)
    assert [(line.number, line.fault) for line in lines] == [(1, ""), (2, fault), (3, "")]
    assert (lines[2].key, lines[2].value) == (b"key", b"value")


@pytest.mark.slow
@pytest.mark.parametrize("form", [Format.tsv, Format.csv, Format.jsonl])
def test_oversized_line_is_rejected_with_bounded_memory(form: Format, tmp_path: Path) -> None:
    row, megabytes = write_row(form)(b"key", b"value"), 64
    with (tmp_path / "disk.img").open("w+b") as file:
        file.write(row + b'"')
        file.seek(megabytes << 20, io.SEEK_CUR)
        file.write(b'"\n' + row)
        file.seek(0)
        tracemalloc.start()
        lines = [(line.number, line.key, bool(line.fault)) for line in read_lines(file, form)]
        _, peak = tracemalloc.get_traced_memory()
        tracemalloc.stop()
    assert lines == [(1, b"key", False), (2, b"", True), (3, b"key", False)]
    assert peak < megabytes << 20


def test_lines_in_oversized_csv_value_are_skipped() -> None:
    long = b"v" * (2 * limits.VALUE_BYTES_MAX)
    for inner in (b"\nx,1\n", b'\n""x"",1\ny,""2\n""'):
        lines = read(b'a,1\nb,"%b%b"\nc,3\n' % (long, inner), Format.csv)
        assert [(line.key, line.value) for line in lines] == [(b"a", b"1"), (b"", b""), (b"c", b"3")]
        assert "field larger than" in lines[1].fault
        assert [line.number for line in lines] == [1, 2, 2 + inner.count(b"\n") + 1]


def test_csv_row_has_number_of_its_first_line() -> None:
    lines = read(b'a,"1\n2\n3"\nb,4\n', Format.csv)
    assert lines == [Line(1, b"a", b"1\n2\n3"), Line(4, b"b", b"4")]


def test_json_field_uses_base64_for_invalid_utf8() -> None:
    assert json_field("value", "naïve".encode()) == {"value": "naïve"}
    assert json_field("value", b"\xff\x00") == {"value_base64": "/wA="}


@pytest.mark.parametrize("form", [Format.tsv, Format.jsonl])
@pytest.mark.parametrize("chunk_bytes", [1, 2, 3, 7])
def test_long_line_is_read_in_parts(form: Format, chunk_bytes: int, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(row, "_LINE_MAX", 50)
    monkeypatch.setattr(limits, "PIECE_BYTES", chunk_bytes)
    for end in (b"", b"\x10", b"\x10\x10", b"\n", b"\r"):
        parts = [b'\x10\x10\x10\n\t\xff"' * 9, b"n", end]
        long = b"".join(write_long_row(form, b"a\tb", parts))
        lines = read_lines(io.BytesIO(long + long + write_row(form)(b"key", b"value")), form)
        first = next(lines)
        assert (first.key, b"".join(first.parts or ())) == (b"a\tb", b"".join(parts))
        assert [line.key for line in lines] == [b"a\tb", b"key"]  # unread parts are skipped
    cut = next(read_lines(io.BytesIO(long.replace(b"\x10n", b"\x10?").removesuffix(b'"}\n') + b"\x10"), form))
    with pytest.raises(ValueError, match=r"escape|does not end"):
        list(cut.parts or ())


def whole_lines(content: bytes) -> list[tuple[int, bytes, bytes, str]]:
    lines = read_lines(io.BytesIO(content), Format.csv)
    return [(one.number, one.key, b"".join(one.parts or [one.value]), one.fault) for one in lines]


@pytest.mark.parametrize("unit", [b"x", b"\xff\x00", b"a;b\tc;d|e\n", b'k,"v"\r\n', "😀".encode()])
def test_large_value_in_csv_survives_round_trip(unit: bytes) -> None:
    value = (unit * 999 + b"x" * 7_000) * (limits.VALUE_BYTES_MAX // (len(unit) * 999 + 7_000) + 1)
    long = b"".join(write_long_row(Format.csv, b"key", [value]))
    found = [(key, content, fault) for _, key, content, fault in whole_lines(long + b"a,1\r\n" + long)]
    assert [found == [(b"key", value, ""), (b"a", b"1", ""), (b"key", value, "")]] == [True]


@given(AWKWARD.filter(bool), st.lists(AWKWARD, max_size=5), st.integers(2, 7), st.integers(200, 220))
def test_csv_value_is_read_across_all_borders(key: bytes, parts: list[bytes], chunk: int, line_max: int) -> None:
    parts = [b"x" * 180, *parts]
    long = b"".join(write_long_row(Format.csv, key, parts))
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(row, "_LINE_MAX", line_max)
        patch.setattr(limits, "PIECE_BYTES", chunk)
        patch.setattr(limits, "VALUE_BYTES_MAX", 4 * 170)
        content = b"a,1\r\n" + long + b"b,2\r\n"
        assert [line[1:] for line in whole_lines(content)] == [
            (b"a", b"1", ""),
            (key, b"".join(parts), ""),
            (b"b", b"2", ""),
        ]
        assert [line.key for line in read_lines(io.BytesIO(content), Format.csv)] == [b"a", key, b"b"], "unread parts"


@pytest.mark.parametrize("end", [b"", b'""', b'",third\r\n'])
def test_large_csv_value_without_its_end_is_an_error(end: bytes) -> None:
    long = b"".join(write_long_row(Format.csv, b"key", [bytes(limits.VALUE_BYTES_MAX + 1)]))
    with pytest.raises(ValueError, match="does not end"):
        whole_lines(long.removesuffix(b'"\r\n') + end)
