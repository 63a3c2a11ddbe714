"""Runs random operations on a server of the MongoDB protocol, and compares the answers of two servers.

Operations alternate between two gateways. Results without a defined order are sorted. After a write, all documents
are read and then restored. An operation that fails on both servers has the same answer, whatever the error codes.
"""

import re
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any, NamedTuple

from bson import Decimal128

from tests.differential.mongo_programs import Document, Program, program
from tests.differential.mongo_servers import Client, Server
from tests.differential.notation import parse, show
from tests.differential.shrinking import fewest

_DATABASE = "differential"
_WRITES = ("update", "upsert", "delete", "take")
_SHAPING = ("$project", "$addFields", "$unset", "$unwind", "$lookup")
_PARALLEL_ARRAYS = 171
_DUPLICATE = 11000
_NOT_IMPLEMENTED = 238
_FAULTS = (None, 1)  # the connection is closed, or the gateway has failed


class Answer(NamedTuple):
    """`error`: the reply, if the operation has failed. `result` is the same for all errors that a server may give."""

    result: str
    error: Document | None = None


class _Failed(Exception):
    """An error reply or a write error."""


class _Collection:
    """The collection of a program on one server."""

    def __init__(self, clients: list[Client], given: Program) -> None:
        self._clients = clients
        self._given = given
        self._ask({"drop": "c"})
        if given.is_sharded:  # a replica set refuses this
            self._ask({"shardCollection": f"{_DATABASE}.c", "key": {"_id": "hashed"}, "$db": "admin"})
        self._ask({"create": "c"})
        for number, index in enumerate(given.indexes):
            self._ask({"createIndexes": "c", "indexes": [{**index, "name": f"i{number}"}]})
        self.refused = self._insert()

    def _ask(self, command: Document) -> Document:
        self._clients.reverse()
        is_write = next(iter(command)) in ("insert", "update", "delete", "findAndModify")
        return self._clients[0].read_all(command | {"writeConcern": {"w": 1}} if is_write else command)

    def _done(self, command: Document) -> Document:
        reply = self._ask(command)
        if not reply["ok"] or "writeErrors" in reply:
            raise _Failed(reply.get("writeErrors", [reply])[0])
        return reply

    def _insert(self) -> dict[int, int]:
        """Returns the places of the documents that an index refuses, with the error codes."""
        reply = self._ask({"insert": "c", "documents": self._given.documents, "ordered": False})
        return {error["index"]: error["code"] for error in reply.get("writeErrors", ())}

    def answer(self, operation: Document) -> Answer:
        try:
            return Answer(show(self._write(operation) if operation["kind"] in _WRITES else self._read(operation)))
        except _Failed as failed:
            (error,) = failed.args
            return Answer("fault" if error["code"] in _FAULTS else "error", error)
        finally:
            if operation["kind"] in _WRITES:
                self._ask({"delete": "c", "deletes": [{"q": {}, "limit": 0}]})
                self._insert()

    def _read(self, operation: Document) -> Any:
        kind, spec, shared = operation["kind"], operation.get("filter"), _options(operation, "collation", "hint")
        if kind == "count":
            return self._done({"count": "c", "query": spec, **_options(operation, "skip", "limit"), **shared})["n"]
        if kind == "distinct":  # from an index, MongoDB adds null
            values = self._done({"distinct": "c", "key": operation["key"], "query": spec})["values"]
            return sorted([_equal_form(one) for one in values if one is not None], key=show)
        if kind == "aggregate":
            command = {"aggregate": "c", "pipeline": operation["pipeline"], "cursor": {"batchSize": 3}}
        else:
            command = {
                "find": "c",
                "batchSize": 3,
                **_options(operation, "filter", "projection", "sort", "skip", "limit"),
            }
        found = self._done(command | shared)["found"]
        return [one["_id"] for one in found] if kind == "sorted" else sorted(found, key=show)

    def _write(self, operation: Document) -> Any:
        kind, spec = operation["kind"], operation["filter"]
        shared = _options(operation, "collation", "arrayFilters", "hint")
        new = []  # MongoDB gives the fields that an upsert takes from its filter in any order
        if kind == "delete":
            result = self._done({"delete": "c", "deletes": [{"q": spec, "limit": 0, **shared}]})["n"]
        elif kind == "take":
            result = self._done(
                {"findAndModify": "c", "query": spec, **_options(operation, "sort", "update"), **shared}
            )
            result = result["value"]
        else:
            statement = {"q": spec, "u": operation["update"], "multi": True, "upsert": kind == "upsert", **shared}
            reply = self._done({"update": "c", "updates": [statement]})
            new = [one["_id"] for one in reply.get("upserted", ())]
            result = [reply["n"], reply["nModified"], new]
        found = self._done({"find": "c", "sort": {"_id": 1}})["found"]
        return [result, *[_sorted_fields(one) if one["_id"] in new else one for one in found]]


def _options(operation: Document, *names: str) -> Document:
    return {name: operation[name] for name in names if name in operation}


def _equal_form(value: Any) -> Any:
    """Of equal values, such as 1 and 1.0, `distinct` may return either."""
    if isinstance(value, dict):
        return {name: _equal_form(one) for name, one in value.items()}
    if isinstance(value, list):
        return [_equal_form(one) for one in value]
    if isinstance(value, Decimal128):
        return float(value.to_decimal()) + 0.0
    return float(value) + 0.0 if isinstance(value, int | float) and not isinstance(value, bool) else value


@contextmanager
def _collection(server: Server, given: Program) -> Iterator[_Collection]:
    clients = [Client(server.link(number), _DATABASE) for number in range(2)]
    try:
        yield _Collection(clients, given)
    finally:
        for client in clients:
            client.link.close()


def answers(server: Server, given: Program) -> list[Answer]:
    """Which documents the indexes refuse, and then the answer to each operation."""
    with _collection(server, given) as collection:
        return [Answer(f"refused {list(collection.refused)}"), *map(collection.answer, given.operations)]


def named_failure(operation: Document, got: Answer, *, has_real_failed: bool) -> str:
    """The name in docs/reference/compatibility.md, if the operation may fail on one server only; otherwise empty."""
    if got.error is not None and got.error["code"] == _NOT_IMPLEMENTED:
        return "missing-features"
    if (
        got.error is not None
        and re.search("from (array|object) to string", got.error["errmsg"])
        and not has_real_failed
    ):
        return "newer-features"
    if has_real_failed and not got.error and re.search(r'\$expr.*projection: .*\.\$"', show(operation)):
        return "accepts-more"
    has_expression = any(word in show(operation) for word in ("$expr", "$literal", '"$a', '"$b', '"$c'))
    has_one_error = has_real_failed != (got.result == "error") and got.result != "fault"
    return "evaluation-order" if has_expression and has_one_error else ""


def _by_arrays(wanted: Answer, got: Answer) -> str:
    """MongoDB refuses more sorts and index keys with two arrays than zkv does."""
    is_named = wanted.error is not None and "parallel arrays" in wanted.error["errmsg"] and not got.error
    return "parallel-arrays" if is_named else ""


def _named_refusals(real: Server, own: Server, given: Program) -> dict[int, str]:
    """The places of documents that the indexes of only one server refuse, if that difference has a name."""
    with _collection(real, given) as collection:
        wanted = collection.refused
    with _collection(own, given) as collection:
        got = collection.refused
    names = {at: "parallel-arrays" for at in wanted.keys() - got.keys() if wanted[at] == _PARALLEL_ARRAYS}
    paths = [path for index in given.indexes if index.get("sparse") and index.get("unique") for path in index["key"]]
    parents = [path.partition(".")[0] for path in paths if "." in path]
    has_arrays = any(isinstance(one.get(name), list) for one in given.documents for name in parents)
    return names | {at: "sparse-arrays" for at in got.keys() - wanted.keys() if has_arrays and got[at] == _DUPLICATE}


def _by_field_order(operation: Document, wanted: Answer, got: Answer) -> str:
    """MongoDB can remember the place of a field that one stage has removed and another adds."""
    shapes = [stage for stage in operation.get("pipeline", ()) if not stage.keys().isdisjoint(_SHAPING)]
    is_named = len(shapes) > 1 and not (wanted.error or got.error) and _any_order(wanted) == _any_order(got)
    return "field-order" if is_named else ""


def _any_order(answer: Answer) -> list[str]:
    """The documents of an answer, whatever the order of their fields."""
    return sorted(map(show, _sorted_fields(parse(answer.result))))


def _sorted_fields(value: Any) -> Any:
    if isinstance(value, dict):
        return {name: _sorted_fields(value[name]) for name in sorted(value)}
    return list(map(_sorted_fields, value)) if isinstance(value, list) else value


def difference(real: Server, own: Server, seed: int, shrink_s: float, named: Counter[str]) -> str:
    """Small cases with different answers; empty if the seed has none. Counts the differences that have a name."""
    given = program(seed)
    wanted, got = answers(real, given), answers(own, given)
    if wanted[0] != got[0]:
        names = _named_refusals(real, own, given)
        named.update(names.values())
        given = given._replace(documents=[one for at, one in enumerate(given.documents) if at not in names])
        wanted, got = answers(real, given), answers(own, given)
    if wanted[0] != got[0]:
        return _shrunk(real, own, given._replace(operations=[]), shrink_s)
    found = []
    for operation, one, other in zip(given.operations, wanted[1:], got[1:], strict=True):
        if one.result == other.result:
            continue
        case = given._replace(operations=[operation])
        name = named_failure(operation, other, has_real_failed=bool(one.error))
        if (
            name := name
            or _by_arrays(one, other)
            or _by_field_order(operation, one, other)
            or _by_index(real, case, other)
        ):
            named[name] += 1
        else:
            found.append(
                _shrunk(real, own, case, shrink_s) or f"only after the operations before it: {show(operation)}"
            )
    return "\n".join(found)


def _by_index(real: Server, case: Program, got: Answer) -> str:
    """Some answers of MongoDB change with its indexes. zkv gives those that it has without any."""
    if not case.indexes:
        return ""
    with _collection(real, case) as collection:
        stored = [one for at, one in enumerate(case.documents) if at not in collection.refused]
    operations = [{name: value for name, value in one.items() if name != "hint"} for one in case.operations]
    plain = case._replace(indexes=[], documents=stored, operations=operations)
    return "index-dependent" if answers(real, plain)[1].result == got.result else ""


def _shrunk(real: Server, own: Server, case: Program, seconds: float) -> str:
    def outcome(some: Program) -> tuple[tuple[bool, ...], str]:
        """Which of the servers fail, and a description of the case. Both are empty if the answers are equal."""
        wanted, got = answers(real, some), answers(own, some)
        if wanted[-1].result == got[-1].result or (some.operations and wanted[0] != got[0]):
            return (), ""
        parts = {
            **some._asdict(),
            "MongoDB": wanted[-1].error or wanted[-1].result,
            "zkv": got[-1].error or got[-1].result,
        }
        lines = [f"{name}: {one if isinstance(one, str) else show(one)}"[:600] for name, one in parts.items() if one]
        return (not wanted[-1].error, not got[-1].error), "\n".join(lines)

    kind, text = outcome(case)
    if not kind or not seconds:
        return text
    for field in ("indexes", "documents"):
        fewer = fewest(
            getattr(case, field), lambda some, c=case, f=field: outcome(c._replace(**{f: some}))[0] == kind, seconds / 3
        )
        case = case._replace(**{field: fewer})
    return outcome(case)[1] or text
