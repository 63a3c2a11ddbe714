"""Unknown fields and wrong types get MongoDB's errors."""

import random
from collections.abc import Iterator
from datetime import datetime
from math import inf, nan
from typing import Any

import bson
import pytest
from bson import Code as JavaScript
from bson import DBRef, Decimal128, Int64, MinKey, Regex

from tests.gateway.mongo.examples import EXAMPLES, pipeline
from tests.gateway.mongo.secured import SESSION, Document, Secured, frame
from zkv.documents.errors import Code
from zkv.gateway.mongo.command_fields import GENERIC_FIELDS, UNKNOWN_FIELD
from zkv.gateway.mongo.dispatch import COMMANDS
from zkv.gateway.mongo.frames import InvalidCommand

VALUES = [
    *(None, True, 0, -1, 2.0, 1.5, nan, inf, 1e300, Int64(2**63 - 1), Decimal128("1"), "", "x", b"x"),
    *([], [1], [[]], [{}], [None], {}, {"a": 1}, {"a": []}, JavaScript("x"), Regex("x"), DBRef("c", 1), MinKey()),
    datetime(2020, 1, 1),
]
_STATEMENT = {"q": {}, "hint": "_id_", "collation": {"locale": "en", "strength": 1}}
_INDEX = {"key": {"b": 1}, "name": "b", "unique": False, "expireAfterSeconds": 1, "partialFilterExpression": {}}
_MERGE = {"into": {"db": "shop", "coll": "x"}, "on": "_id", "let": {}, "whenMatched": [], "whenNotMatched": "insert"}
_FAILURE = {"failCommands": ["ping"], "errorCode": 8, "blockConnection": True, "blockTimeMS": 0, "errorLabels": []}
_FIND = {"find": "people", "filter": {}, "sort": {"a": 1}, "skip": 1, "limit": 1, "hint": {"_id": 1}, "let": {}}
_STREAM = {"fullDocument": "default", "resumeAfter": {"_data": ""}, "allChangesForCluster": False}
DETAILED: list[Document] = [
    {"update": "people", "updates": [{**_STATEMENT, "u": [], "c": {}, "multi": False, "arrayFilters": []}]},
    {"delete": "people", "deletes": [{**_STATEMENT, "limit": 1}]},
    {"createIndexes": "people", "indexes": [_INDEX]},
    {"collMod": "people", "index": {"name": "a", "hidden": True}, "changeStreamPreAndPostImages": {"enabled": True}},
    pipeline({"$merge": _MERGE}) | {"cursor": {"batchSize": 1}},
    pipeline({"$changeStream": _STREAM}),
    {"explain": _FIND},
    {"ping": 1, "lsid": SESSION, "readConcern": {"level": "local"}, "writeConcern": {"w": 1}},
    {"hello": 1, "topologyVersion": {"processId": 1, "counter": 1}, "client": {"application": {"name": "x"}}},
    {"configureFailPoint": "failCommand", "mode": {"times": 0}, "data": _FAILURE, "$db": "admin"},
    {"killAllSessions": [{"user": "x", "db": "admin"}]},
    {"killAllSessionsByPattern": [{"lsid": {**SESSION, "uid": b"x"}}, {"uid": b"x"}]},
]


@pytest.mark.parametrize("name", [name for name, command in COMMANDS.items() if not command.takes_other_fields])
def test_an_unknown_field_is_refused(secured: Secured, name: str) -> None:
    assert secured.run("admin", EXAMPLES[name] | {"unknown": 1}).get("code") == UNKNOWN_FIELD


@pytest.mark.parametrize(
    "command",
    [
        {"update": "people", "updates": [{"q": {}, "u": {}, "unknown": 1}]},
        {"delete": "people", "deletes": [{"q": {}, "limit": 0, "unknown": 1}]},
        {"explain": {"find": "people", "unknown": 1}},
        pipeline() | {"cursor": {"unknown": 1}},
    ],
)
def test_an_unknown_inner_field_is_refused(secured: Secured, command: Document) -> None:
    assert secured.run("admin", command).get("code") == UNKNOWN_FIELD


STATEMENTS = [{"q": {}, "limit": 0}]


@pytest.mark.parametrize(
    ("body", "sequences"),
    [
        ({"delete": "people", "deletes": STATEMENTS}, [("deletes", STATEMENTS)]),
        ({"delete": "people"}, [("deletes", STATEMENTS), ("deletes", STATEMENTS)]),
        ({"delete": "people"}, [("deletes", STATEMENTS), ("let", [{}])]),
        ({"delete": "people"}, [("deletes", [{"q": {}, "limit": 0, "unknown": 1}])]),
        ({"insert": "people", "documents": [{}]}, [("documents", [{}])]),
        ({"drop": "people"}, [("", [{}])]),
    ],
)
def test_a_repeated_or_unknown_sequence_is_refused(secured: Secured, body: Document, sequences: list[Any]) -> None:
    secured.insert("shop.people", {"_id": 1})
    try:
        code = secured.loop.run_until_complete(secured.send("admin", frame(body | {"$db": "shop"}, *sequences)))["code"]
    except InvalidCommand as error:
        code = error.cause.code
    assert code in (UNKNOWN_FIELD, 40413, Code.FailedToParse)
    assert secured.documents("shop.people") == [{"_id": 1}]


def test_an_undefined_pipeline_is_refused(secured: Secured) -> None:
    message = frame({"aggregate": "d", "pipeline": None, "cursor": {}, "$db": "shop"})
    reply = secured.loop.run_until_complete(secured.send("admin", message.replace(b"\npipeline", b"\x06pipeline")))
    assert reply["code"] in (Code.TypeMismatch, Code.FailedToParse), reply


def test_each_command_is_listed_with_its_help(secured: Secured) -> None:
    listed = secured.ok("none", {"listCommands": 1})["commands"]
    assert listed.keys() == COMMANDS.keys()
    assert [name for name, one in listed.items() if not one["help"].endswith(".")] == []
    assert (listed["insert"]["right"], listed["hello"]["requiresAuth"]) == ("write", False)


def variants(value: Any) -> Iterator[Any]:
    """The value with one part replaced."""
    yield from VALUES
    if isinstance(value, dict):
        for name, part in value.items():
            yield from (value | {name: other} for other in variants(part))
    elif isinstance(value, list) and value:
        yield from ([other, *value[1:]] for other in variants(value[0]))


def wrong_commands() -> Iterator[Document]:
    for command in (*EXAMPLES.values(), *DETAILED):
        name = next(iter(command))
        own = [field for field in COMMANDS[name].fields if field not in GENERIC_FIELDS or name in ("find", "insert")]
        for field in dict.fromkeys([*command, *own]):
            yield from (command | {field: other} for other in variants(command.get(field)))


@pytest.mark.slow
@pytest.mark.parametrize("part", [0.05, pytest.param(1.0, marks=pytest.mark.release)])
def test_a_value_of_any_type_gets_a_reply(secured: Secured, part: float) -> None:
    source, codes = random.Random(1), set()
    for command in wrong_commands():
        if source.random() < part:
            if not any(b"/d" in key for key in secured.memory.rows) or len(secured.memory.rows) > 40:
                secured.ok("admin", {"dropDatabase": 1})
                secured.insert("shop.people", {"a": 1}, {"a": 2})
            try:
                codes.add(secured.run("admin", bson.decode(bson.encode(command))).get("code"))
            except InvalidCommand as error:
                codes.add(error.cause.code)
    assert Code.TypeMismatch in codes
    assert Code.InternalError not in codes
