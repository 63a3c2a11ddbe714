"""A copy of a collection that is built from its change events alone."""

from typing import Any

from zkv.lab.loads.driver import Document
from zkv.lab.loads.load import expect


def apply_event(copy: dict[Any, Document], event: Document) -> None:
    """Apply a change event to `copy`, which has the documents by `_id`.

    Raises WrongReply if the event, or its image of the document before or after, does not fit the copy.
    """
    identity, kind = event["documentKey"]["_id"], event["operationType"]
    expect(identity in copy, kind != "insert", f"whether the document exists before {event}")
    if event.get("fullDocumentBeforeChange") is not None:
        expect(event["fullDocumentBeforeChange"], copy[identity], f"the image before {event}")
    if kind == "delete":
        del copy[identity]
    elif kind != "update":
        copy[identity] = event["fullDocument"]
    else:
        _update(copy[identity], event["updateDescription"])
        if event.get("fullDocument") is not None:
            expect(event["fullDocument"], copy[identity], f"the image after {event}")


def _update(document: Document, description: Document) -> None:
    for truncated in description["truncatedArrays"]:
        parent, last = _parent(document, truncated["field"])
        del parent[last][truncated["newSize"] :]
    for path in description["removedFields"]:
        parent, last = _parent(document, path)
        del parent[last]
    for path, value in description["updatedFields"].items():
        parent, last = _parent(document, path)
        if isinstance(parent, list):
            parent += [None] * (last + 1 - len(parent))
        parent[last] = value


def _parent(value: Any, path: str) -> tuple[Any, Any]:
    *parts, last = path.split(".")
    for part in parts:
        value = value[int(part) if isinstance(value, list) else part]
    return value, int(last) if isinstance(value, list) else last
