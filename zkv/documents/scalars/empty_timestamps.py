"""Stores the current time in place of `Timestamp(0, 0)`, in inserted documents and in replacements."""

from collections.abc import Mapping
from typing import Any

from bson import Timestamp

from zkv.documents.environment import Environment


def with_timestamps(document: Mapping[str, Any], environment: Environment, count: int = 1) -> dict[str, Any]:
    """Return a copy of the document with the current time in each top-level field that is `Timestamp(0, 0)`.

    As in MongoDB, `_id` and nested fields stay as they are. `count` is the increment of the new timestamps.
    """
    result = dict(document)
    for name, value in document.items():
        if type(value) is Timestamp and name != "_id" and value.time == value.inc == 0:
            result[name] = Timestamp(environment.now_ms // 1000, count)
    return result
