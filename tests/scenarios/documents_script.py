"""Plays the scenarios of `documents/`. `recorded.py` describes the files, `tests/differential/notation.py` the values.

| command | meaning, with the collection c |
| {...} | this command, with its whole reply; SESSION and OTHER are ids of sessions |
| insert DOCUMENT, ... | inserts them |
| match FILTER[, OPTIONS] | the `_id` of the matching documents, in their order |
| find OPTIONS | all documents of a `find` |
| project PROJECTION[, FILTER] | the projected documents, in the order of `_id` |
| aggregate PIPELINE[, OPTIONS] | all results |
| value EXPRESSION | its value for the first document |
| update DOCUMENT, UPDATE[, OPTIONS] | the document after the update; the option `query` is a filter |

Of an error, only the code counts. The times of the cluster in a reply do not.

| mark | meaning |
| unordered | the outermost arrays are sorted |
| sets | all arrays are sorted |
| fields | the fields of all documents are sorted |
| only NAME... | of the reply, only the fields at these paths count |
| without NAME... | fields with these names are left out, at any depth |
| varies NAME... | of the fields with these names, or without names of all values, only the types count |
| rounded | doubles and decimals have 12 digits |
| save NAME PATH | keeps a part of the reply |
"""

from collections.abc import Callable, Iterator
from typing import Any

from bson import Binary, Decimal128, ObjectId

from tests.differential.mongo_servers import Client, Document, Server, in_memory
from tests.differential.notation import Placeholder, parse, show
from tests.scenarios.recorded import Scenario, Step, fault

_MARKS = {"unordered", "sets", "fields", "only", "without", "varies", "rounded", "save", "differs"}
_OF_THE_CLUSTER = {"ok", "$clusterTime", "operationTime", "electionId", "opTime"}
_DATABASES = ("test", "other")


def _insert(client: Client, *documents: Document) -> Any:
    return client.ask({"insert": "c", "documents": list(documents)})


def _find(client: Client, options: Document) -> Any:
    reply = client.read_all({"find": "c", **options})
    return reply.get("found", reply)


def _match(client: Client, spec: Document, options: Document | None = None) -> Any:
    found = _find(client, {"filter": spec, "sort": {"_id": 1}, **(options or {})})
    return [document["_id"] for document in found] if isinstance(found, list) else found


def _project(client: Client, projection: Document, spec: Document | None = None) -> Any:
    return _find(client, {"filter": spec or {}, "projection": projection, "sort": {"_id": 1}})


def _aggregate(client: Client, pipeline: list[Document], options: Document | None = None) -> Any:
    reply = client.read_all({"aggregate": "c", "pipeline": pipeline, "cursor": {}, **(options or {})})
    return reply.get("found", reply)


def _value(client: Client, expression: Any) -> Any:
    found = _aggregate(client, [{"$limit": 1}, {"$replaceWith": {"value": expression}}])
    return found[0].get("value", Placeholder("missing")) if isinstance(found, list) else found


def _update(client: Client, document: Document, update: Any, options: Document | None = None) -> Any:
    client.ask({"delete": "c", "deletes": [{"q": {}, "limit": 0}]})
    _insert(client, {"_id": 1, **document})
    reply = client.ask({"findAndModify": "c", "update": update, "new": True, **(options or {})})
    return reply.get("value", reply)


VERBS: dict[str, Callable[..., Any]] = {
    run.__name__[1:]: run for run in (_insert, _find, _match, _project, _aggregate, _value, _update)
}


def play(case: list[Step], server: Server) -> Iterator[tuple[Step, str]]:
    """Yield each step with its reply."""
    client = Client(server.link(), _DATABASES[0])
    names = {name: {"id": Binary(ObjectId().binary + bytes(4), 4)} for name in ("SESSION", "OTHER")}
    try:
        for step in case:
            assert step.marks.keys() <= _MARKS, step.line
            verb, _, rest = step.command.partition(" ")
            if verb in VERBS:
                reply = VERBS[verb](client, *parse(f"{rest},", names))
            else:
                reply = client.ask(parse(step.command, names))
            if "save" in step.marks:
                names[step.marks["save"][0]] = _at(reply, step.marks["save"][1])
            yield step, _shown(reply, step.marks)
    finally:
        client.link.close()


def _at(value: Any, path: str) -> Any:
    for name in path.split("."):
        if isinstance(value, list) and int(name) < len(value):
            value = value[int(name)]
        else:
            value = value.get(name) if isinstance(value, dict) else None
    return value


def _shown(reply: Any, marks: dict[str, list[str]]) -> str:
    if isinstance(reply, dict) and reply.get("ok") == 0:
        return " ".join(["error", str(reply.get("code")), *reply.get("errorLabels", ())])
    if isinstance(reply, dict) and "ok" in reply:
        reply = {name: reply[name] for name in sorted(reply.keys() - _OF_THE_CLUSTER)}
        if "writeErrors" in reply:
            reply["writeErrors"] = [{"index": one["index"], "code": one["code"]} for one in reply["writeErrors"]]
        if "cursor" in reply:
            cursor = reply["cursor"] | ({"id": Placeholder("open")} if reply["cursor"]["id"] else {})
            reply["cursor"] = dict(sorted(cursor.items()))
    if "only" in marks:
        reply = {path: _at(reply, path) for path in marks["only"]}
    return show(_normalized(reply, marks, varies=marks.get("varies") == [], is_inner=False))


def _normalized(value: Any, marks: dict[str, list[str]], *, varies: bool, is_inner: bool) -> Any:
    if isinstance(value, dict):
        return {
            name: _normalized(value[name], marks, varies=varies or name in marks.get("varies", ()), is_inner=is_inner)
            for name in (sorted(value) if "fields" in marks else value)
            if name not in marks.get("without", ())
        }
    if isinstance(value, list):
        items = [_normalized(one, marks, varies=varies, is_inner=True) for one in value]
        return sorted(items, key=show) if "sets" in marks or ("unordered" in marks and not is_inner) else items
    if varies and not isinstance(value, Placeholder):
        return Placeholder(type(value).__name__)
    if "rounded" in marks and isinstance(value, Decimal128):
        return Decimal128(f"{float(value.to_decimal()):.12g}")
    return float(f"{value:.12g}") if "rounded" in marks and isinstance(value, float) else value


def faults(scenario: Scenario) -> Iterator[str]:
    """Play all cases on zkv, and yield what is wrong."""
    for case in scenario.cases:
        with in_memory() as server:
            replies = list(play(case, server))
        yield from filter(
            None, (fault(step, step.replies.get(""), step.replies.get("zkv"), got) for step, got in replies)
        )


def record(scenario: Scenario, server: Server) -> None:
    """Play all cases on a real server, and keep its replies in the steps."""
    cleaner = Client(server.link(), "admin")
    for case in scenario.cases:
        cleaner.ask({"killAllSessions": []})
        for database in _DATABASES:
            cleaner.ask({"dropDatabase": 1, "$db": database})
        for step, reply in play(case, server):
            step.replies[""] = reply
    cleaner.link.close()
