"""A codec returns a value as it was given, or refuses it."""

import pickle
from collections import OrderedDict
from dataclasses import dataclass
from datetime import UTC, datetime
from math import isnan, nan
from typing import Any

import msgspec
import pytest

from zkv.core.client.codecs.value_codec import ValueCodec
from zkv.errors import CodecError, InvalidRequest


@dataclass
class User:
    name: str
    score: float | None = None
    place: tuple[int, int] = (0, 0)


@dataclass
class Admin(User):
    level: int = 1


@dataclass(eq=False)
class WithoutEquality:
    items: list[int]


class Event(msgspec.Struct):
    at: datetime


class Reversed:
    def encode(self, value: str) -> Any:
        return value.encode()[::-1] if value else None

    def decode(self, data: bytes) -> str:
        return data[::-1].decode()


KEPT = [
    ("bytes", b"\xff", b"\xff"),
    ("text", "é", b"\xc3\xa9"),
    ("json", None, b"null"),
    ("json", {"a": [1, 2.5, True, 2**70]}, b'{"a":[1,2.5,true,1180591620717411303424]}'),
    ("msgpack", {1: b"x"}, b"\x81\x01\xc4\x01x"),
    (int, -5, b"-5"),
    (dict[int, str], {1: "a"}, b'{"1":"a"}'),
    (User, User("ada", 1.5, (1, 2)), b'{"name":"ada","score":1.5,"place":[1,2]}'),
    (Event, Event(datetime(2020, 1, 2, tzinfo=UTC)), b'{"at":"2020-01-02T00:00:00Z"}'),
    (Reversed(), "ab", b"ba"),
]
REFUSED = [
    ("bytes", "text"),
    ("bytes", 5),
    ("text", b"bytes"),
    ("text", "\ud800"),
    *[("json", value) for value in ({1: 2}, (1,), {1}, {datetime.min: 1}, User("a"), object())],
    *[("msgpack", value) for value in ({"a": (1,)}, {1}, 2**70, User("a"))],
    *[(User, value) for value in (User(5), User("a", nan), Admin("a"), {"name": "a"}, None)],
    (int, True),
    (Reversed(), ""),
    (Reversed(), 5),
]


@pytest.mark.parametrize(("codec", "value", "data"), KEPT)
def test_value_is_kept(codec: Any, value: object, data: bytes) -> None:
    values = ValueCodec[object]("t", codec)
    assert (values.encode("k", value), values.decode("k", data)) == (data, value)


@pytest.mark.parametrize(("codec", "value"), REFUSED)
def test_value_that_would_change_is_refused(codec: Any, value: object) -> None:
    with pytest.raises(CodecError, match="key 'k' in table t cannot be encoded"):
        ValueCodec[object]("t", codec).encode("k", value)


def nested_in_itself() -> list[object]:
    items: list[object] = []
    items.append(items)
    return items


@pytest.mark.parametrize(
    ("codec", "value", "text"),
    [
        (dict[str, str], {"joined": datetime.min}, "JSON would return value['joined'] (datetime) as str"),
        (dict[str, str], OrderedDict(joined=datetime.min), "JSON would return value['joined'] (datetime) as str"),
        ("json", {"a": [1, {"b": (1,)}]}, "JSON would return value['a'][1]['b'] (tuple) as list"),
        (list[float | None], [0.5, nan], "JSON would return value[1] (float nan) as None"),
        ("json", {"a": {"b": 1, 7: 2}}, "JSON would return a key of value['a'] (int) as str"),
        ("json", {1}, "JSON would return value (set) as list"),
        ("json", {"a": [1, object()]}, "JSON cannot hold value['a'][1] (object): "),
        ("json", {"a": {(1, 2): 3}}, "JSON cannot hold value['a'] (dict): Only dicts with"),
        ("json", nested_in_itself(), "JSON cannot hold value (list): "),
        ("msgpack", {"a": [nan, 2**70]}, "MessagePack cannot hold value['a'][1] (int): "),
        ("msgpack", [nan, User("a")], "MessagePack would return value[1] (User) as dict"),
        (User, User(datetime.min), "JSON would return value.name (datetime) as str"),
        (User, User("a", place=(1, object())), "JSON cannot hold value.place[1] (object): "),
        (User, User(5), "this User could not be read back: Expected `str`, got `int` - at `$.name`"),
        (User, Admin("a"), "JSON would return value (Admin) as User"),
        (list[Event], [Event("2020-01-02T00:00:00Z")], "JSON would return value[0].at (str) as datetime"),
        ("bytes", {}, 'expected bytes, got dict; nothing was written; convert the value, or give codec="json"'),
        (Reversed(), 5, "'int' object has no attribute 'encode' (the type of the value is int)"),
    ],
)
def test_error_names_the_type_and_the_place(codec: Any, value: object, text: str) -> None:
    with pytest.raises(CodecError) as caught:
        ValueCodec[object]("t", codec).encode("k", value)
    assert f"cannot be encoded: {text}" in str(caught.value)


def test_values_that_do_not_equal_themselves_are_kept() -> None:
    packed, typed = ValueCodec[Any]("t", "msgpack"), ValueCodec[Any]("t", WithoutEquality)
    assert isnan(packed.decode("k", packed.encode("k", {"a": [nan]}))["a"][0])
    assert typed.decode("k", typed.encode("k", WithoutEquality([1]))).items == [1]


@pytest.mark.parametrize("codec", ["text", "json", "msgpack", User, Reversed()])
def test_error_of_a_stored_value_names_its_row(codec: Any) -> None:
    with pytest.raises(CodecError, match="key b'k' in table t cannot be decoded") as caught:
        ValueCodec[object]("t", codec).decode(b"k", b"\xc1")
    copy = pickle.loads(pickle.dumps(caught.value))
    assert (copy.table, copy.key, copy.effect) == ("t", b"k", "none")


@pytest.mark.parametrize("codec", ["pickle", None, b"json", len])
def test_unknown_codec_is_refused(codec: Any) -> None:
    with pytest.raises(InvalidRequest, match="a codec is"):
        ValueCodec("t", codec)


@pytest.mark.parametrize("codec", ["msgpack", User, Reversed()])
def test_codec_that_would_misread_a_counter_cannot_increment(codec: Any) -> None:
    with pytest.raises(InvalidRequest, match="decimal integer"):
        ValueCodec("t", codec).require_counters()
