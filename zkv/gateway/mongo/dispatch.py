"""Runs one command: checks its fields, calls its handler, and turns errors into replies."""

import asyncio
from collections.abc import Mapping
from functools import lru_cache
from itertools import chain
from typing import Any, Final

import bson
from bson import Int64, Timestamp

from zkv.documents.errors import Code, DocumentError
from zkv.errors import ZkvError
from zkv.gateway.mongo.call import GENERIC_FIELDS, Call, Command, Gateway, Peer, Reply
from zkv.gateway.mongo.commands import (
    analysis,
    collections,
    diagnostics,
    handshake,
    logins,
    reads,
    sessions,
    sharding,
    transactions,
    writes,
)
from zkv.gateway.mongo.commands.transactions import run_in_transaction
from zkv.gateway.mongo.error_replies import Repetition, error_reply
from zkv.gateway.mongo.fail_points import FailPoints
from zkv.gateway.mongo.frames import Request
from zkv.gateway.mongo.rights import check_rights
from zkv.gateway.mongo.splicing import RawDocument
from zkv.gateway.mongo.write_concern import concern_error
from zkv.net import machine

_MODULES: Final = (
    *(handshake, logins, diagnostics, sessions, reads, analysis, writes),
    *(transactions, collections, sharding),
)
COMMANDS: Final[dict[str, Command]] = dict(chain.from_iterable(module.COMMANDS.items() for module in _MODULES))
_NO_FAILURE: Final[Mapping[str, Any]] = {}
_SIGNATURE: Final = {"hash": bytes(20), "keyId": Int64(0)}


class CloseConnection(Exception):
    """A fail point ends the connection without a reply."""


async def reply_to(gateway: Gateway, peer: Peer, request: Request) -> Reply:
    """Run the command. Errors of the command are replies too. Raises CloseConnection."""
    failure = await _planned_failure(gateway.fail_points, peer, request) if gateway.fail_points else _NO_FAILURE
    if "errorCode" in failure:
        reply = _failed_reply(failure, _repetition(request))
    else:
        reply = await _run(gateway, peer, request)
        if failure.get("closeAfterwards"):
            raise CloseConnection
        if "writeConcernError" in failure:
            reply["writeConcernError"] = failure["writeConcernError"]
            reply |= {"errorLabels": failure["errorLabels"]} if "errorLabels" in failure else {}
    reply.update(_times(int(machine.wall_s())))
    return reply


@lru_cache(maxsize=1)
def _times(now_s: int) -> Mapping[str, Any]:
    """The fields with the time, which each reply has."""
    now = Timestamp(now_s, 1)
    cluster_time = {"clusterTime": now, "signature": _SIGNATURE}
    return {"$clusterTime": RawDocument(bson.encode(cluster_time)), "operationTime": now}


async def _run(gateway: Gateway, peer: Peer, request: Request) -> Reply:
    counts = gateway.counters.commands
    call = None
    try:
        command = _find(request)
        counts[request.name] = counts.get(request.name, 0) + 1
        if gateway.is_stopping:
            raise DocumentError("the gateway is shutting down", Code.ShutdownInProgress)
        call = Call(gateway, peer, request)
        if gateway.access.has_users:
            check_rights(call)
        reply = await (run_in_transaction(command, call) if _is_in_transaction(request) else command.run(call))
        if request.name == "getMore" and gateway.access.has_users:
            check_rights(call)  # again: it can have waited long
        return reply | await concern_error(call) if "writeConcern" in request.body else reply
    except ZkvError as error:
        return error_reply(error, _repetition(request), has_time_limit=call is not None and call.allowance.is_expired)


def _is_in_transaction(request: Request) -> bool:
    return request.body.get("autocommit") is False


def _repetition(request: Request) -> Repetition:
    """What a driver may do after an error."""
    if _is_in_transaction(request):
        return Repetition.COMMIT if request.name == "commitTransaction" else Repetition.TRANSACTION
    if request.name == "getMore":
        return Repetition.STREAM
    return Repetition.WRITE if "txnNumber" in request.body else Repetition.NONE


def _find(request: Request) -> Command:
    """The command of the request, after a check of its fields. Raises DocumentError."""
    name, body = request.name, request.body
    command = COMMANDS.get(name)
    if command is None:
        raise DocumentError(f"no such command: '{name}'", Code.CommandNotFound)
    if not isinstance(body.get("$db"), str):
        raise DocumentError("OP_MSG requests require a $db argument", 40571)
    if command.is_for_admin and body["$db"] != "admin":
        raise DocumentError(f"{name} may only be run against the admin database.", Code.Unauthorized)
    _check_fields(command, name, body)
    return command


def _check_fields(command: Command, name: str, body: Mapping[str, Any]) -> None:
    """Refuse fields that the gateway does not know or cannot respect. Raises DocumentError."""
    concern = body.get("readConcern")
    is_snapshot = isinstance(concern, dict) and concern.get("level") == "snapshot"
    if is_snapshot and body.get("autocommit") is not False:
        raise DocumentError("reads as of one moment are not supported: use another readConcern", Code.InvalidOptions)
    if command.fields is not None:
        for field in body:
            if field != name and field not in command.fields and field not in GENERIC_FIELDS:
                raise DocumentError(f"BSON field '{name}.{field}' is an unknown field.", 40415)


async def _planned_failure(fail_points: FailPoints, peer: Peer, request: Request) -> Mapping[str, Any]:
    """The data of the fail point, if it makes this command fail."""
    body = request.body
    write = (body.get("lsid"), body["txnNumber"]) if _repetition(request) == Repetition.WRITE else None
    failure = fail_points.next_failure(request.name, peer.application, write=write)
    if failure.get("blockConnection"):
        await asyncio.sleep(failure.get("blockTimeMS", 0) / 1_000)
    if failure.get("closeConnection"):
        raise CloseConnection
    return failure


def _failed_reply(failure: Mapping[str, Any], repetition: Repetition) -> Reply:
    error = DocumentError("Failing command via 'failCommand' failpoint", failure["errorCode"])
    if repetition == Repetition.STREAM and "hasLabels" not in failure:
        repetition = Repetition.NONE
    reply = error_reply(error, repetition)
    return reply | {name: failure[name] for name in ("errorLabels", "writeConcernError") if name in failure}
