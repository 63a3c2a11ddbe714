"""JSON objects that wrap their records are read whole or refused, and values that JSON lacks are named."""

import io
import json

import pytest

from zkv.errors import InvalidRequest
from zkv.files import json_arrays
from zkv.files.formats import Format, Reading, read_lines

WRAPPER = {"count": -12.5e10, "box": [1, 2], "features": [{"id": "a"}, {"id": "b"}], "next": None, "page": 12345}
ON_SEVERAL_LINES = [
    json.dumps(WRAPPER, indent=2),
    '{"type": "ñ", "features": [\r\n{"id": "a"},\r\n{"id": "b"}\r\n]}',
    '{"features": [{"id": "a"},\n{"id": "b"}]}\n',
]


def lines(text, records=None):
    return read_lines(io.BytesIO(text.encode()), Format.jsonl, Reading(key="id", records=records))


@pytest.mark.parametrize("text", ON_SEVERAL_LINES)
def test_wrapper_is_refused_before_its_first_record(text):
    with pytest.raises(InvalidRequest, match=r"spans several lines.*--records 'features'"):
        next(lines(text))


@pytest.mark.parametrize("text", [*ON_SEVERAL_LINES, json.dumps(WRAPPER)])
def test_records_are_read_wherever_the_chunks_end(text, monkeypatch):
    for size in range(1, 40):
        monkeypatch.setattr(json_arrays, "_CHUNK_CHARACTERS", size)
        assert [line.key for line in lines(text, "features")] == [b"a", b"b"]
        assert [line.key for line in lines(f'{{"hits": {text}, "z": 1}}', "hits.features")] == [b"a", b"b"]


@pytest.mark.parametrize(
    ("text", "what"),
    [
        ('{"a": 1, "b": {"f": []}}', "no field `f`: a, b"),
        ('{"f": {"id": 1}}', "`f` is no array"),
        ("[]", "no object around `f`"),
        ('{"f": [], "f": []}', "`f` twice"),
        ('{"f": []}\n{"f": []}', "more text"),
        ('{"f": [{"id": 1}]', "invalid JSON"),
        ('{"f": [{"id": 1}}}', "invalid JSON"),
    ],
)
def test_file_that_does_not_fit_the_option_is_refused(text, what):
    with pytest.raises(InvalidRequest, match=what):
        list(lines(text, "f"))


@pytest.mark.parametrize("damaged", ['{"id": [', '{"id":', '{"id": "x', "{", "text"])
def test_damaged_first_line_costs_only_that_line(damaged):
    assert [line.key for line in lines(damaged + '\n{"id": "a"}\n {"id": "b"}\n')] == [b"", b"a", b"b"]


def test_nan_is_named_unless_it_is_text():
    nan, infinite, other = lines('{"id": "a", "x": NaN}\n{"x": [-Infinity]}\n{"x": "NaN"}')
    assert nan.fault.startswith("NaN is no JSON value")
    assert infinite.fault.startswith("Infinity is no JSON value")
    assert "no field `id`" in other.fault
