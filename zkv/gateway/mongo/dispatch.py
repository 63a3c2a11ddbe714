"""Runs one command: checks its fields, calls its handler, and turns errors into replies."""

import asyncio
from collections.abc import Awaitable, Mapping
from functools import partial
from typing import Any, Final

from zkv.documents.errors import Code, DocumentError
from zkv.documents.store.changes.cluster_time import OF_GATEWAY, OF_READ
from zkv.documents.store.layout.exact_bson import Inexact, with_exact_literals
from zkv.documents.store.layout.parallel import at_once
from zkv.errors import ZkvError
from zkv.gateway.mongo.call import Call, Gateway, Peer, Reply
from zkv.gateway.mongo.command_table import COMMANDS as COMMANDS
from zkv.gateway.mongo.command_table import Needs, find_command
from zkv.gateway.mongo.commands import (  # noqa: F401 - each module declares its commands
    aggregation,
    collections_and_indexes,
    current_op_and_profile,
    diagnostics,
    handshake,
    logins,
    reads,
    sessions,
    sharding,
    users,
    writes,
)
from zkv.gateway.mongo.commands.snapshots import run_on_snapshot
from zkv.gateway.mongo.commands.transactions import run_in_transaction
from zkv.gateway.mongo.computed_collections import handler_of
from zkv.gateway.mongo.error_replies import Repetition, error_reply
from zkv.gateway.mongo.fail_points import FailPoints
from zkv.gateway.mongo.frames import Request
from zkv.gateway.mongo.profiler import record_command
from zkv.gateway.mongo.read_concern import wants_snapshot
from zkv.gateway.mongo.write_concern import concern_error, wanted_replicas

_WRITES: Final = frozenset(("insert", "update", "delete", "findAndModify", "commitTransaction"))
_NO_FAILURE: Final[Mapping[str, Any]] = {}


class CloseConnection(Exception):
    """Raised to close the connection without a reply, as after a fail point or a stall of the process."""


async def reply_to(gateway: Gateway, peer: Peer, request: Request) -> Reply:
    """Run one command, and return its reply with the cluster times. A failed command gives an error reply.

    Raises CloseConnection for a fail point, or for a command with `txnNumber` on a connection from before a stall.
    """
    if "txnNumber" in request.body and peer.stalls != gateway.stalls.count:
        raise CloseConnection
    failure = await _planned_failure(gateway.fail_points, peer, request) if gateway.fail_points else _NO_FAILURE
    if "errorCode" in failure:
        reply = _failed_reply(failure, repetition_of(request))
    else:
        reply = await _run(gateway, peer, request)
        if failure.get("closeAfterwards"):
            raise CloseConnection
        if "writeConcernError" in failure:
            reply["writeConcernError"] = failure["writeConcernError"]
            reply |= {"errorLabels": failure["errorLabels"]} if "errorLabels" in failure else {}
    if "operationTime" not in reply:
        reply.update(gateway.times.fields(0))
    return reply


def _shows_earlier(name: str, body: Mapping[str, Any]) -> bool:
    """Whether the command can read data from before its own start: in a transaction, a snapshot or a cursor."""
    if "autocommit" in body:
        return name != "commitTransaction"
    return name == "getMore" or ("readConcern" in body and wants_snapshot(body))


async def _run(gateway: Gateway, peer: Peer, request: Request) -> Reply:
    counts = gateway.counters.commands
    call = time = None
    try:
        command = find_command(request.name)
        counts[request.name] = counts.get(request.name, 0) + 1
        if gateway.is_stopping:
            raise DocumentError("the gateway is shutting down", Code.ShutdownInProgress)
        call = Call(gateway, peer, request, command)
        wanted = wanted_replicas(request.body) if "writeConcern" in request.body else None
        mark = OF_READ if command.is_on_data or request.name in _WRITES else OF_GATEWAY
        given = None if command.right is Needs.NOTHING else request.body.get("$clusterTime")
        start = gateway.times.start(given, mark, only_reads=mark == OF_READ and call.is_read)
        if not _shows_earlier(request.name, request.body):
            time = start
            call.before_request = time.before_request if request.name in _WRITES else None
        gateway.running[call] = None
        try:
            if isinstance(request.body, Inexact) and request.name == "aggregate":  # slow, so it runs with pauses
                call.command = await call.run(at_once(partial(with_exact_literals, request.body)))
            reply = await _handle(call)
        finally:
            del gateway.running[call]
        if gateway.access.has_users and call.is_read:  # a write that has taken effect is reported as such
            call.confirm()
        if wanted is not None:
            reply = reply | await concern_error(call, wanted)
        if gateway.access.options.audit is not None:
            _audit(call, None)
    except ZkvError as error:
        if call is not None:
            _audit(call, error)
        reply = error_reply(
            error, repetition_of(request), has_time_limit=call is not None and call.allowance.is_expired
        )
    if call is not None:
        record_command(gateway.activity, call, reply)
        if time is not None and not call.is_repetition:  # the time of an earlier attempt's write is unknown
            reply.update(gateway.times.fields(time.time, time.earlier))
    return reply


def _audit(call: Call, error: ZkvError | None) -> None:
    """Log how an administrative command has ended, with the user or collection that it names."""
    if call.declared.right in (Needs.ADMIN, Needs.ADMIN_CLUSTER):
        name = call.command[call.name]
        call.caller.note_end({"database": call.database, **({"name": name} if isinstance(name, str) else {})}, error)


def _handle(call: Call) -> Awaitable[Reply]:
    if _is_in_transaction(call.request):
        return run_in_transaction(call)
    handler = handler_of(call)
    return run_on_snapshot(call, handler) if wants_snapshot(call.command) else handler(call)


def _is_in_transaction(request: Request) -> bool:
    return request.body.get("autocommit") is False


def repetition_of(request: Request) -> Repetition:
    """Return what a driver may send again if this request fails. That decides the labels of the error."""
    if _is_in_transaction(request):
        return Repetition.COMMIT if request.name == "commitTransaction" else Repetition.TRANSACTION
    if request.name == "getMore":
        return Repetition.STREAM
    return Repetition.WRITE if "txnNumber" in request.body else Repetition.NONE


async def _planned_failure(fail_points: FailPoints, peer: Peer, request: Request) -> Mapping[str, Any]:
    """Return the fields of the fail point that makes this command fail, or an empty mapping if there is none.

    For `blockConnection`, this sleeps first. For `closeConnection`, it raises CloseConnection.
    """
    body = request.body
    write = (peer.login, body.get("lsid"), body["txnNumber"]) if repetition_of(request) == Repetition.WRITE else None
    failure = fail_points.next_failure(request.name, peer.application, write=write)
    if failure.get("blockConnection"):
        await asyncio.sleep((failure.get("blockTimeMS") or 0) / 1_000)
    if failure.get("closeConnection"):
        raise CloseConnection
    return failure


def _failed_reply(failure: Mapping[str, Any], repetition: Repetition) -> Reply:
    error = DocumentError("Failing command via 'failCommand' failpoint", failure["errorCode"])
    if repetition == Repetition.STREAM and "hasLabels" not in failure:
        repetition = Repetition.NONE
    reply = error_reply(error, repetition)
    return reply | {name: failure[name] for name in ("errorLabels", "writeConcernError") if name in failure}
