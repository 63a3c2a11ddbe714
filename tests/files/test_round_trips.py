"""An export and its import give the same documents, or else the export says what differs."""

import json
import shlex
from io import BytesIO
from random import Random
from typing import Any

import bson
import pytest

from tests.files.drawn_documents import KINDS, name, value
from zkv.documents.store.layout.bson_codec import Repeated, encode, encode_exactly
from zkv.documents.store.layout.exact_bson import exact_documents
from zkv.documents.values.order import Verbatim
from zkv.files.column_types import Mark
from zkv.files.csv_file import FIELD_CHARACTERS_MAX
from zkv.files.documents import Typing, read_documents, write_documents
from zkv.files.extended_json import extended_json, parse_json
from zkv.files.formats import CSV_FORMATS, Format, Reading
from zkv.files.given_types import given_types

ROUNDS = 150


def round_trip(documents: list[dict[Any, Any]], form: Format) -> tuple[bool, list[str]]:
    """Import an export with the options that it names. Return whether all bytes are back, and the reported losses."""
    stored = list(map(encode_exactly, documents))
    told: list[str] = []
    content = b"".join(write_documents(exact_documents(stored), form, told.append))
    reading, typing = Reading(), Typing()
    if form in CSV_FORMATS:
        words = shlex.split(told.pop(0).partition(": ")[2])
        assert words[:5] == ["--header", "--delimiter", "comma", "--decimal", "point"]
        options = [word.partition("=") for word in words[5:]]
        texts = tuple(given for option, _, given in options if option == "--text")
        types = given_types([given for option, _, given in options if option == "--type"], texts)
        reading, typing = Reading(header=True, delimiter="comma"), Typing(Mark.point, texts, (), types)
    with read_documents(BytesIO(content), form, reading, typing, lambda _: None) as lines:
        imported = [encode(line.document) for line in lines]
    return imported == stored, [one for one in told if "zkv imports it as it is" not in one]


def test_drawn_documents_survive_jsonl() -> None:
    rng = Random(1)
    for _ in range(ROUNDS):
        documents = [{"_id": value(rng)} | {name(rng): value(rng) for _ in range(4)} for _ in range(3)]
        assert round_trip(documents, Format.jsonl) == (True, []), documents


@pytest.mark.parametrize("form", CSV_FORMATS)
@pytest.mark.parametrize("kind", KINDS)
def test_drawn_column_of_one_type_survives_csv(form: Format, kind: str) -> None:
    rng = Random(kind)
    documents = [{"_id": number, "=a; b": KINDS[kind](rng)} for number in range(ROUNDS)]
    documents += [] if kind == "text" else [{"_id": -1, "=a; b": None}]
    assert round_trip(documents, form) == (True, [])


@pytest.mark.parametrize("form", CSV_FORMATS)
def test_csv_reports_a_loss_exactly_if_there_is_one(form: Format) -> None:
    rng, outcomes = Random(2), set()
    for _ in range(ROUNDS):
        columns = {title: rng.choice(list(KINDS.values())) for title in ("_id", "a", f"b{name(rng)}c")}
        documents = []
        for _ in range(2):
            titles = list(columns) if rng.random() < 0.9 else ["_id", *rng.sample(list(columns)[1:], rng.randrange(3))]
            documents.append({title: (columns[title] if rng.random() < 0.9 else value)(rng) for title in titles})
        is_same, losses = round_trip(documents, form)
        assert is_same != bool(losses), documents
        outcomes.add(is_same)
    assert outcomes == {True, False}


@pytest.mark.parametrize(
    ("form", "fields", "loss"),
    [
        *[(form, {Repeated("a", 1): 1, "a": 2}, "repeated") for form in (Format.jsonl, Format.csv)],
        *[(form, {"a": Verbatim(None, 11, b"a\0g\0")}, "cannot hold a value") for form in (Format.jsonl, Format.csv)],
        (Format.csv, {"a.b": 1}, "has a name that an import does not keep"),
        (Format.csv, {" a": 1}, "has a name that an import does not keep"),
        (Format.csv, {"_id": ""}, "skips a row"),
        (Format.csv, {"a": "x" * (FIELD_CHARACTERS_MAX + 1)}, "rejects a cell"),
    ],
)
def test_rare_loss_is_reported(form: Format, fields: dict[Any, Any], loss: str) -> None:
    is_same, (told,) = round_trip([{"_id": 7} | fields], form)
    assert not is_same
    assert loss in told


def test_other_programs_read_the_same_json_and_the_user_is_told() -> None:
    document = {"_id": 1, "filter": {"$regex": "^tea", "$options": "i"}}
    told: list[str] = []
    (line,) = write_documents([document], Format.jsonl, told.append)
    assert json.loads(line) == document
    assert "other programs may not; the first such document has the _id 1" in told[0]


@pytest.mark.parametrize(
    ("text", "parsed"),
    [
        ('{"$regex": "^a", "$ne": "ab"}', {"$regex": "^a", "$ne": "ab"}),
        ('{"$regex": "^a", "$options": "i"}', bson.Regex("^a", "i")),
        ('{"$regex": "^a"}', bson.Regex("^a")),
        ('{"$binary": "YQ==", "$type": "00"}', b"a"),
        ('{"$id": 1, "$ref": "users"}', {"$ref": "users", "$id": 1}),
        ('{"\\u0024price": "\\u0024oid"}', {"$price": "$oid"}),
    ],
)
def test_json_of_other_programs(text: str, parsed: object) -> None:
    assert extended_json(parse_json(text)) == extended_json(parsed)
