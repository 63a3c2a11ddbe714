"""Commands that describe the gateway itself, such as `ping`, `buildInfo` and `serverStatus`."""

import os
import platform
import resource
import socket
from collections.abc import Mapping
from datetime import UTC, datetime
from typing import Any, Final

from bson import Int64

import zkv
from zkv.documents.errors import Code, DocumentError
from zkv.documents.store.layout import limits as store_limits
from zkv.gateway import limits as gateway_limits
from zkv.gateway.mongo.call import Call, Reply
from zkv.gateway.mongo.command_table import COMMANDS, VERSION, VERSION_ARRAY, Needs
from zkv.gateway.mongo.commands.logins import MECHANISM
from zkv.gateway.mongo.handlers import command
from zkv.net import machine

_PAGE: Final = 1024 * 1024
_OPERATIONS: Final = {"insert": "insert", "find": "query", "update": "update", "delete": "delete", "getMore": "getmore"}


@command("ping", right=Needs.NOTHING)
async def ping(call: Call) -> Reply:
    """Show that the gateway answers."""
    return {"ok": 1.0}


@command("buildInfo", "buildinfo", right=Needs.NOTHING)
async def build_info(call: Call) -> Reply:
    """The MongoDB version that the gateway follows, and its own."""
    return {
        "version": VERSION,
        "versionArray": VERSION_ARRAY,
        "gitVersion": f"zkv {zkv.__version__}",
        "modules": [],
        "javascriptEngine": "none",
        "sysInfo": "deprecated",
        "bits": 64,
        "debug": False,
        "maxBsonObjectSize": store_limits.DOCUMENT_BYTES_MAX,
        "storageEngines": ["zkv"],
        "ok": 1.0,
    }


@command("getParameter", right=Needs.LOGIN, takes_other_fields=True, is_for_admin=True)
async def get_parameter(call: Call) -> Reply:
    """The few parameters that drivers and tools read."""
    known: Mapping[str, Any] = {
        "enableTestCommands": call.gateway.fail_points is not None,
        "featureCompatibilityVersion": {"version": "7.0"},
        "authenticationMechanisms": [MECHANISM] if call.gateway.access.has_users else [],
        "requireApiVersion": False,
    }
    if call.command["getParameter"] == "*":
        return {**known, "ok": 1.0}
    found = {name: value for name, value in known.items() if name in call.command}
    if not found:
        raise DocumentError("no option found to get", Code.InvalidOptions)
    return {**found, "ok": 1.0}


@command("getCmdLineOpts", right=Needs.READ_CLUSTER, is_for_admin=True)
async def get_command_line(call: Call) -> Reply:
    """How the gateway was started, in the form of MongoDB's options."""
    parameters = {"enableTestCommands": "1"} if call.gateway.fail_points is not None else {}
    return {"argv": ["zkv", "gateway"], "parsed": {"setParameter": parameters}, "ok": 1.0}


@command("serverStatus", right=Needs.READ_CLUSTER, takes_other_fields=True)
async def server_status(call: Call) -> Reply:
    """Connections, commands and memory of the gateway."""
    counters = call.gateway.counters
    uptime = int(machine.wall_s() - counters.started)
    usage = resource.getrusage(resource.RUSAGE_SELF)
    operations = {name: Int64(counters.commands.get(command, 0)) for command, name in _OPERATIONS.items()}
    total = sum(counters.commands.values())
    return {
        "host": call.peer.address,
        "version": VERSION,
        "process": "zkv gateway",
        "pid": Int64(os.getpid()),
        "uptime": float(uptime),
        "uptimeMillis": Int64(uptime * 1_000),
        "localTime": datetime.fromtimestamp(machine.wall_s(), UTC),
        "connections": {
            "current": counters.connections,
            "available": gateway_limits.CONNECTIONS_MAX - counters.connections,
            "totalCreated": Int64(counters.connections_created),
        },
        "opcounters": operations | {"command": Int64(total - sum(operations.values()))},
        "network": {"numRequests": Int64(total)},
        "mem": {"bits": 64, "resident": usage.ru_maxrss * 1024 // _PAGE, "virtual": 0, "supported": True},
        "metrics": {"cursor": {"open": {"total": Int64(len(call.gateway.cursors))}}},
        "storageEngine": {"name": "zkv", "supportsCommittedReads": True, "persistent": True},
        "ok": 1.0,
    }


@command("hostInfo", right=Needs.READ_CLUSTER, is_for_admin=True)
async def host_info(call: Call) -> Reply:
    """The machine of the gateway."""
    system = {
        "currentTime": datetime.fromtimestamp(machine.wall_s(), UTC),
        "hostname": socket.gethostname(),
        "numCores": os.cpu_count() or 1,
    }
    kind = {"type": platform.system(), "name": platform.platform(), "version": platform.release()}
    return {"system": system, "os": kind, "extra": {}, "ok": 1.0}


@command("whatsmyuri", right=Needs.NOTHING)
async def what_is_my_uri(call: Call) -> Reply:
    """The address of the client, as the gateway sees it."""
    return {"you": call.peer.remote, "ok": 1.0}


@command("listCommands", right=Needs.LOGIN)
async def list_commands(call: Call) -> Reply:
    """All commands, with their help and the right that they need."""
    described = {
        name: {
            "help": one.help,
            "requiresAuth": one.right is not Needs.NOTHING,
            "secondaryOk": True,
            "adminOnly": one.is_for_admin,
            "right": one.right.value,
        }
        for name, one in sorted(COMMANDS.items())
    }
    return {"commands": described, "ok": 1.0}
