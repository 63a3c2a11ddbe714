"""Checks `readConcern`. Every read sees all acknowledged writes, which satisfies each level except `snapshot`."""

from collections.abc import Mapping
from typing import Any, Final

from bson import Timestamp

from zkv.documents.errors import Code, DocumentError
from zkv.gateway.mongo.command_fields import unknown_field

_LEVELS: Final = ("local", "available", "majority", "linearizable", "snapshot")
_SNAPSHOT_COMMANDS: Final = frozenset(("find", "aggregate", "count", "distinct", "getMore", "killCursors"))
_FIELDS: Final = frozenset(("level", "afterClusterTime", "afterOpTime", "atClusterTime", "provenance"))


def wants_snapshot(body: Mapping[str, Any]) -> bool:
    """Return whether the command has the read concern `snapshot`."""
    return "readConcern" in body and (body["readConcern"] or {}).get("level") == "snapshot"


def check_read_concern(command: str, body: Mapping[str, Any]) -> None:
    """Raise DocumentError if the read concern is invalid, or if this command cannot provide it."""
    concern = body["readConcern"] or {}
    for name in concern:
        if name not in _FIELDS:
            raise unknown_field("readConcern", name)
    if concern.get("level") not in (None, *_LEVELS):
        raise DocumentError(f"readConcern.level must be one of {', '.join(_LEVELS)}", Code.FailedToParse)
    is_in_transaction = body.get("autocommit") is False
    if wants_snapshot(body) and not is_in_transaction and command not in _SNAPSHOT_COMMANDS:
        raise no_snapshot(command)
    if "atClusterTime" not in concern:
        return
    if not isinstance(concern["atClusterTime"], Timestamp):
        raise DocumentError("readConcern.atClusterTime must be a timestamp", Code.TypeMismatch)
    if is_in_transaction:
        raise DocumentError("a transaction reads the present, so it cannot have atClusterTime", Code.InvalidOptions)
    if not wants_snapshot(body) or "afterClusterTime" in concern or "afterOpTime" in concern:
        raise DocumentError("atClusterTime needs the level snapshot, and no other time", Code.InvalidOptions)


def no_snapshot(what: str) -> DocumentError:
    """The error for something that cannot run on a snapshot."""
    advice = "use it with find, aggregate, count or distinct on collections and views"
    return DocumentError(f"readConcern snapshot is not supported by {what}; {advice}", Code.InvalidOptions)
