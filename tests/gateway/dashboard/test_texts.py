"""Bytes and documents as texts that a person edits: nothing is lost, and no character is invisible."""

import datetime
import re
from uuid import UUID

import bson
import pytest
from bson import Binary, Decimal128, Int64, ObjectId, Regex, Timestamp
from hypothesis import given
from hypothesis import strategies as st

from zkv.documents.scalars.types import shown
from zkv.documents.store.layout.bson_codec import enclosed
from zkv.errors import InvalidRequest
from zkv.gateway.dashboard.document_texts import edited, line_of_value, parsed, text_of_document
from zkv.gateway.dashboard.shell_notation import from_shell, to_shell
from zkv.gateway.dashboard.texts import bytes_of, line_of, text_of

PARTS = st.sampled_from([b"\\", b"x", b"41", b"5c", b"\0", b"\xff", b"\r", b"\n", "é\u202e".encode(), b"\xc3"])
TYPED = {
    "_id": ObjectId(bytes(12)),
    "name": "ada\u202e",
    "long": Int64(5),
    "double": 1.0,
    "special": [float("nan"), -0.0, 2**53 + 1],
    "decimal": Decimal128("12.50"),
    "date": datetime.datetime(2024, 1, 2, 3, 4, 5, 6000),
    "far": bson.DatetimeMS(2**62),
    "inner": {"binary": Binary(b"\xff", 128), "regex": Regex("^a", "i"), "at": Timestamp(1, 2), "none": None},
    "like": {"$numberLong": "7"},
}
SYMBOL, UNDEFINED = b"\x0esymbol\0\x02\0\0\0s\0", b"\x06undefined\0"


@given(st.lists(PARTS | st.binary(max_size=3)).map(b"".join))
def test_bytes_come_back(data: bytes) -> None:
    assert bytes_of(line_of(data)) == bytes_of(text_of(data)) == data
    assert re.search("[\0-\x1f\x7f\u202e]", line_of(data) + text_of(data).replace("\n", "").replace("\t", "")) is None


def test_only_invisible_bytes_are_escapes() -> None:
    assert text_of('{"a": "ñ\\"\\n"}\n'.encode()) == '{"a": "ñ\\"\\n"}\n'
    assert line_of(b"a\r\n\xff\\x41") == r"a\x0d\x0a\xff\x5cx41"


def test_an_edit_keeps_the_bytes_of_all_other_values() -> None:
    def content(name: str) -> bytes:
        return enclosed(bson.encode(TYPED | {"name": name})[4:-1] + SYMBOL + UNDEFINED)

    text = text_of_document(content("ada\u202e"))
    assert edited(content("ada\u202e"), text.replace(r'"ada\u202e"', '"grace"')) == content("grace")


def test_a_changed_value_has_the_type_that_its_text_shows() -> None:
    stored = bson.encode({"long": Int64(5), "double": 1.0, "int": 1, "items": [Int64(1), 1, 1.0]})
    text = (
        text_of_document(stored).replace('"5"', '"6"').replace(": 1.0", ": 2.0").replace('{"$numberLong": "1"}, ', "")
    )
    assert edited(stored, text) == bson.encode({"long": Int64(6), "double": 2.0, "int": 1, "items": [1, 1.0]})


def test_filters_can_be_written_as_in_a_shell() -> None:
    text = '{_id: ObjectId("%s"), a.b: {$regex: "x: y", $ne: "ObjectId(\\"z\\")"}}' % ("0" * 24)
    assert parsed(text) == {"_id": TYPED["_id"], "a.b": {"$regex": "x: y", "$ne": 'ObjectId("z")'}}


@pytest.mark.parametrize("text", ["", "[]", "{a: 1, a: 2}", '{a: {"$oid": "x"}}', '{a: {"$date": []}}', "[" * 9_999])
def test_wrong_documents_are_refused(text: str) -> None:
    with pytest.raises(InvalidRequest):
        parsed(text)


def test_texts_can_have_single_quotes() -> None:
    typed = parsed(r"""{'a b': 'x: "y", it\'s \\', c: "it's", d: ['', 'UUID("z")\n']}""")
    assert typed == {"a b": 'x: "y", it\'s \\', "c": "it's", "d": ["", 'UUID("z")\n']}


@pytest.mark.parametrize(
    ("text", "what"),
    [
        ("1003", "without the name of its field"),
        ("acme", "from `acme` on"),
        ("{name: /^A/}", r"from `/\^A/}` on"),
        ("{name: 'Ada}", "from `'Ada}` on"),
        ("{name: 1", "ends too early"),
    ],
)
def test_a_wrong_filter_is_told_what_to_write(text: str, what: str) -> None:
    with pytest.raises(InvalidRequest, match=what) as raised:
        parsed(text)
    assert "{_id: 1003}" in raised.value.advice


def test_depth_is_checked_before_anything_is_encoded(monkeypatch: pytest.MonkeyPatch) -> None:
    deepest = '{"a": ' * 100 + '{"$date": {"$numberLong": "5"}}' + "}" * 100
    assert "a" in parsed(deepest)
    monkeypatch.setattr("zkv.gateway.dashboard.document_texts._line", None)
    too_deep = '{"a": ' + "[" * 300 + "]" * 300 + "}"
    with pytest.raises(InvalidRequest, match="more than 100 levels"):
        parsed(too_deep)
    with pytest.raises(InvalidRequest, match="more than 100 levels"):
        edited(bson.encode({"a": [[1]]}), too_deep)


@given(
    st.uuids().map(Binary.from_uuid)
    | st.datetimes()
    | st.decimals(-(10**20), 10**20, places=2).map(Decimal128)
    | st.integers(-(2**63), 2**63 - 1).map(Int64)
    | st.binary(min_size=12, max_size=12).map(ObjectId)
)
def test_a_shown_call_gives_its_value_again(value: object) -> None:
    content = bson.encode({"a": [{"b": value}] * 2})
    text = to_shell(text_of_document(content))
    assert "$" not in text
    assert bson.encode(parsed(text)) == content


@pytest.mark.parametrize("year", [1969, 2030])
def test_each_millisecond_is_shown_as_a_date(year: int) -> None:
    dates = [datetime.datetime(year, 1, 2, microsecond=ms * 1_000) for ms in range(1_000)]
    assert to_shell(line_of_value(dates)).count(f'ISODate("{year}-01-02T00:00:00') == len(dates)


def test_values_that_only_look_like_calls_are_kept() -> None:
    alike = [
        *[{"$date": one} for one in ("x", "tomorrow", "2030-01-02T03:04:05+01:00", Int64(-5))],
        *[{"$binary": {"base64": letter * 22 + "==", "subType": "04"}} for letter in "ABé"],
        {"$uuid": str(UUID(int=1))},
        {'UUID("x")': '{"$oid": "x"}'},
        Binary(bytes(16), 3),
        bson.DatetimeMS(-(2**62)),
    ]
    content = enclosed(bson.encode(TYPED | {"alike": alike})[4:-1] + SYMBOL + UNDEFINED)
    text = text_of_document(content)
    assert from_shell(to_shell(text)) == text
    assert edited(content, to_shell(text)) == content


@pytest.mark.parametrize(
    "date", ['"2030-01-02"', '"2030-01-02T00:00Z"', "'2030-01-02 01:00:00+01:00'", '"2030-1-2T0:00:00Z"']
)
def test_dates_and_integers_can_be_typed_in_short_forms(date: str) -> None:
    typed = parsed(f"{{at: ISODate({date}), n: NumberLong(-5)}}")
    assert bson.encode(typed) == bson.encode({"at": datetime.datetime(2030, 1, 2), "n": Int64(-5)})


def test_an_id_from_an_error_message_is_a_filter() -> None:
    for value in (ObjectId(), Binary.from_uuid(UUID(int=7))):
        assert parsed(shown({"_id": value})) == {"_id": value}


@pytest.mark.parametrize("call", ['UUID("x")', 'ISODate("")', 'ISODate("2030-13-01T00:00:00Z")', "NumberDecimal('x')"])
def test_wrong_calls_are_refused(call: str) -> None:
    with pytest.raises(InvalidRequest):
        parsed(f"{{a: {call}}}")
