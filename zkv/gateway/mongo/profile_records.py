"""The records of a finished command, in the form of MongoDB's `system.profile`."""

from collections.abc import Mapping
from typing import Any, Final

from bson import Int64

from zkv.gateway.mongo.call import Call
from zkv.gateway.mongo.command_descriptions import brief, describe
from zkv.gateway.mongo.raw_replies import RawCursor

Record = dict[str, Any]

_ERROR_FIELDS: Final = {"errmsg": "errMsg", "codeName": "errName", "code": "errCode"}


def is_in_profile(call: Call) -> bool:
    """Return whether the profiler may record the command. As in MongoDB, it records only work on collections."""
    if call.name == "killCursors":
        return bool(call.command.get("cursors"))
    return call.declared.is_on_data and call.name not in ("listCollections", "listDatabases")


def command_record(call: Call, reply: Mapping[str, Any]) -> Record:
    """Return the profiler's record of a finished command: its description, and its counts or its error."""
    return describe(call) | (_counts(call, reply) if reply["ok"] else _error(reply))


def statement_records(call: Call, reply: Mapping[str, Any], whole: Record) -> list[Record]:
    """Return a record for each statement that an `update` or `delete` ran.

    For other commands, and for one that has failed as a whole, return `[whole]`, the record of the command. The store
    counts documents for the whole command. So the records have counts only for a single statement without an error.
    """
    statements = call.written
    if not statements or not reply["ok"]:
        return [whole]
    errors = {error["index"]: _error(error) for error in reply.get("writeErrors", ())}
    if errors and call.command.get("ordered") is not False:
        statements = statements[: min(errors) + 1]
    shared = whole
    if len(call.written) > 1 or errors:
        unknown = {*_counts(call, reply), "planSummary", "docsExamined"}
        shared = {name: value for name, value in whole.items() if name not in unknown}
    return [
        shared | {"command": brief(_shown(call, statement))} | errors.get(place, {})
        for place, statement in enumerate(statements)
    ]


def _shown(call: Call, statement: Mapping[str, Any]) -> Record:
    shown = dict(statement)
    if isinstance(shown.get("hint"), str):
        shown["hint"] = {"$hint": shown["hint"]}
    if call.name == "update":
        shown |= {name: bool(statement.get(name)) for name in ("multi", "upsert")}
    return shown | ({"comment": call.command["comment"]} if "comment" in call.command else {})


def _error(error: Mapping[str, Any]) -> Record:
    return {"ok": 0.0} | {name: brief(error[field]) for field, name in _ERROR_FIELDS.items() if field in error}


def _counts(call: Call, reply: Mapping[str, Any]) -> Record:
    cursor = reply.get("cursor")
    if isinstance(cursor, RawCursor) and call.name != "listIndexes":
        state = {"cursorid": Int64(call.cursor_id)} if call.cursor_id else {}
        return state | ({} if cursor.id else {"cursorExhausted": True}) | {"nreturned": cursor.count}
    if call.name == "insert":
        return {"ninserted": reply["n"]}
    if call.name == "delete":
        return {"ndeleted": reply["n"]}
    if call.name == "update":
        upserted = len(reply.get("upserted", ()))
        return {"nMatched": reply["n"] - upserted, "nModified": reply["nModified"], "nUpserted": upserted}
    outcome = reply.get("lastErrorObject")  # of `findAndModify`
    if outcome is None:
        return {}
    if call.command.get("remove"):
        return {"ndeleted": outcome["n"]}
    return {"nMatched": int(outcome["updatedExisting"]), "nUpserted": int("upserted" in outcome)}
