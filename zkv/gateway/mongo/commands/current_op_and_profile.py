"""Commands about the work of one gateway: what runs now, where the time went, and which commands were slow."""

import asyncio
from collections.abc import Iterator, Mapping
from contextlib import suppress
from typing import Any, Final

from bson import Binary, Int64, json_util
from bson.binary import UUID_SUBTYPE

from zkv.core.access.rules import CLUSTER, Right
from zkv.documents.errors import Code, DocumentError
from zkv.documents.meter import each
from zkv.documents.query import compile_filter
from zkv.documents.store.catalogue.access_rights import ALL
from zkv.documents.store.catalogue.name_rules import check_database
from zkv.documents.store.index_builds.build_leases import BuildProgress, running_builds
from zkv.documents.store.layout.collection import Namespace
from zkv.documents.store.layout.parallel import at_once
from zkv.errors import ZkvError
from zkv.gateway.mongo import limits
from zkv.gateway.mongo.call import Call, Peer, Reply
from zkv.gateway.mongo.command_descriptions import brief, describe
from zkv.gateway.mongo.command_fields import ANY, BOOLEAN, FLAG, INTEGER, NUMBER, TEXT, Fields, check_fields
from zkv.gateway.mongo.command_table import COMMANDS, Needs
from zkv.gateway.mongo.handlers import command
from zkv.gateway.mongo.owners_and_user_shares import USERS_DATABASE, Owner, owner_of
from zkv.gateway.mongo.profiler import PROFILE_ALL
from zkv.gateway.mongo.time_limits import Allowance, run_steps
from zkv.net import machine

KILLING: Final = "attempting to kill op"
_IDLE: Final = ("idleConnections", "idleCursors", "idleSessions")
_STAGE_FIELDS: Final[Fields] = dict.fromkeys(("allUsers", "localOps", "truncateOps", "backtrace", *_IDLE), BOOLEAN)
_OPERATION_ID_MAX: Final = 2**31 - 1
_TOP_KINDS: Final = {
    "find": "queries",
    "getMore": "getmore",
    "insert": "insert",
    "update": "update",
    "delete": "remove",
}
_TOP_ROWS: Final = ("total", "readLock", "writeLock", *_TOP_KINDS.values(), "commands")
_SLOW_QUERY: Final = {"s": "I", "c": "COMMAND", "id": 51803, "ctx": "gateway", "msg": "Slow query"}  # as in MongoDB


@command(
    "currentOp",
    right=Needs.LOGIN,
    fields={"$all": FLAG, "$ownOps": FLAG, "$truncateOps": FLAG},
    takes_other_fields=True,
    is_for_admin=True,
)
async def current_operations(call: Call) -> Reply:
    """This gateway's commands and all index builds that match the fields; with `$ownOps`, the user's commands."""
    spec = {name: value for name, value in call.options.items() if name not in call.declared.fields}
    options = {"allUsers": not call.command.get("$ownOps"), "idleConnections": bool(call.command.get("$all"))}
    found = await operations(call, options)
    return {"inprog": await call.run(at_once(lambda: list(filter(compile_filter(spec).matches, found)))), "ok": 1.0}


async def operations(call: Call, options: Mapping[str, Any]) -> list[dict[str, Any]]:
    """Return the documents of `$currentOp`: running commands, and what else the options ask for."""
    check_fields("$currentOp", options, _STAGE_FIELDS)
    builds: list[dict[str, Any]] = []
    if options.get("allUsers"):
        call.require_cluster()
        builds = [] if call.peer.is_of_other_worker else await _index_builds(call)  # that worker lists them
    own = call.owner.id
    running = [other for other in call.gateway.running if other is not call or not call.peer.is_of_other_worker]
    found = [(other.owner, _running(other)) for other in running] + list(_idle(call, options))
    return [
        {"host": call.peer.address, **described, **_user(owner)}
        for owner, described in found
        if options.get("allUsers") or owner.id == own
    ] + builds


async def _index_builds(call: Call) -> list[dict[str, Any]]:
    """Describe the builds of all clients. Without an answer there are none: `currentOp` must work during an outage."""
    found: list[BuildProgress] = []
    deadline = min(call.deadline, asyncio.get_running_loop().time() + limits.BUILD_PROGRESS_S)
    with suppress(ZkvError):
        found = await run_steps(call.gateway.client, running_builds(call.authority), Allowance(deadline))
    call.confirm()
    return [
        {
            "type": "op",
            "desc": "IndexBuildsCoordinator",
            "active": True,
            "op": "command",
            "ns": f"{database}.{collection}",
            "command": brief({"createIndexes": collection, "indexes": indexes, "$db": database}),
            "msg": f"Index Build: scanning collection: {done}/{total} {100 * done // max(1, total)}%",
            "progress": {"done": done, "total": total},
        }
        for database, collection, indexes, done, total in found
    ]


def _running(call: Call) -> dict[str, Any]:
    """Describe a running command. Its id is random, so a `killOp` sent to the wrong gateway hits no other command."""
    call.operation_id = call.operation_id or machine.random_id() % _OPERATION_ID_MAX + 1
    seconds = machine.monotonic_s() - call.began_s
    times = {"secs_running": Int64(seconds), "microsecs_running": Int64(seconds * 1e6)}
    state = {"active": True, "opid": call.operation_id, "waitingForLock": False, "killPending": call.is_killed}
    return _connection(call.peer) | state | times | _session(call.session) | describe(call)


def _idle(call: Call, options: Mapping[str, Any]) -> Iterator[tuple[Owner, dict[str, Any]]]:
    gateway = call.gateway
    busy = {other.peer.id for other in gateway.running}
    for peer in gateway.peers.values() if options.get("idleConnections") else ():
        if peer.id not in busy:
            yield owner_of(peer.login, peer.host), _connection(peer) | {"active": False}
    for cursor_id, cursor in gateway.cursors.idle() if options.get("idleCursors") else ():
        described = {"type": "idleCursor", "ns": cursor.namespace, "cursor": {"cursorId": Int64(cursor_id)}}
        yield cursor.owner, described | _session(cursor.session)
    for one in gateway.transactions.idle() if options.get("idleSessions", True) else ():
        parameters = {"txnNumber": Int64(one.retry.number), "autocommit": False}
        described = {"type": "idleSession", "transaction": {"parameters": parameters}}
        yield one.owner, described | {"active": False} | _session(one.retry.session)


def _connection(peer: Peer) -> dict[str, Any]:
    names = {"desc": f"conn{peer.id}", "client": peer.remote, "appName": peer.application}
    return {"type": "op", "connectionId": peer.id, **names}


def _session(session: bytes) -> dict[str, Any]:
    return {"lsid": {"id": Binary(session, UUID_SUBTYPE)}} if session else {}


def _user(owner: Owner) -> dict[str, Any]:
    return {} if owner.login is None else {"effectiveUsers": [{"user": owner.login.user, "db": USERS_DATABASE}]}


@command("killOp", right=Needs.LOGIN, fields={"op": INTEGER}, is_for_admin=True)
async def kill_operation(call: Call) -> Reply:
    """Interrupt a command of the user at this gateway. With admin on the cluster, that of any user."""
    if call.command.get("op") is None:
        raise DocumentError('Did not provide "op" field', Code.NoSuchKey)
    wanted = call.number("op", 0, least=-_OPERATION_ID_MAX)
    found = next((other for other in call.gateway.running if wanted and other.operation_id == wanted), None)
    if found is None or found.owner.id != call.owner.id:
        call.caller.require(Right.ADMIN, CLUSTER)
    if found is None:
        return {"info": "this gateway runs no such operation", "ok": 1.0}
    found.is_killed = True
    return {"info": KILLING, "ok": 1.0}


@command("top", right=Needs.READ_CLUSTER, is_for_admin=True)
async def top(call: Call) -> Reply:
    """The number and the time of the successful commands at this gateway, for each collection."""
    totals: dict[str, Any] = {"note": "all times in microseconds"}
    for (namespace, name), (count, seconds) in sorted(call.gateway.activity.times.items()):
        if namespace not in totals:
            totals[namespace] = {kind: {"time": 0, "count": 0} for kind in _TOP_ROWS}
        lock = "readLock" if COMMANDS[name].right is Needs.READ else "writeLock"
        for kind in ("total", lock, _TOP_KINDS.get(name, "commands")):
            totals[namespace][kind]["time"] += int(seconds * 1e6)
            totals[namespace][kind]["count"] += count
    return {"totals": totals, "ok": 1.0}


@command("profile", right=Needs.LOGIN, value=INTEGER, fields={"slowms": INTEGER, "sampleRate": NUMBER, "filter": ANY})
async def profile(call: Call) -> Reply:
    """Choose the commands of a database that this gateway shows in `system.profile`: none, slow ones, or all."""
    call.refuse("filter")
    check_database(call.database)
    activity, level, rate = call.gateway.activity, call.number(call.name, -1, least=-1), call.command.get("sampleRate")
    slow_ms = call.number("slowms", activity.slow_ms, least=-1)
    require_profile(call)
    if level > PROFILE_ALL or not (rate is None or (isinstance(rate, int | float) and 0 <= rate <= 1)):
        raise DocumentError("the level must be from -1 to 2, and sampleRate from 0 to 1", Code.BadValue)
    rate = activity.sample_rate if rate is None else float(rate)
    if (slow_ms, rate) != (activity.slow_ms, activity.sample_rate):  # they hold for all databases
        call.caller.require(Right.ADMIN, CLUSTER)
    was = activity.levels.get(call.database, 0)
    if level > 0 and not was and len(activity.levels) >= limits.PROFILED_DATABASES_MAX:
        raise DocumentError(f"at most {limits.PROFILED_DATABASES_MAX} databases can be profiled", Code.BadValue)
    reply = {"was": was, "slowms": activity.slow_ms, "sampleRate": activity.sample_rate, "ok": 1.0}
    activity.slow_ms, activity.sample_rate = slow_ms, rate
    if level > 0:
        activity.levels[call.database] = level
    elif level == 0:
        activity.levels.pop(call.database, None)
    return reply


def require_profile(call: Call) -> None:
    """Raise AccessDeniedError without admin on the database, because the profile shows all users' commands."""
    call.authority.require(Right.ADMIN, Namespace(call.database, ALL))


@command("getLog", right=Needs.READ_CLUSTER, value=TEXT, is_for_admin=True)
async def get_log(call: Call) -> Reply:
    """The last slow commands of this gateway. It writes its other lines to stderr."""
    activity, name = call.gateway.activity, call.command["getLog"]
    if name == "*":
        return {"names": ["global", "startupWarnings"], "ok": 1.0}
    if name != "global":
        return {"totalLinesWritten": 0, "log": [], "ok": 1.0}
    records = list(activity.slow)
    lines = await call.run(at_once(lambda: list(map(_log_line, each(records)))))
    return {"totalLinesWritten": activity.logged, "log": lines, "ok": 1.0}


def _log_line(record: Mapping[str, Any]) -> str:
    fields = {name: value for name, value in record.items() if name not in ("ts", "millis")}
    attributes = {"type": "command", **fields, "durationMillis": record["millis"]}
    return json_util.dumps({"t": record["ts"], **_SLOW_QUERY, "attr": attributes}, default=repr)
