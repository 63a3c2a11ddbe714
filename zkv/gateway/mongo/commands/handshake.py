"""The first command of a driver: `hello`, which older drivers call `isMaster`."""

from datetime import UTC, datetime
from typing import Any, Final

from bson import Int64, Timestamp

from zkv.documents.errors import Code, DocumentError
from zkv.documents.store.layout import limits as store_limits
from zkv.gateway.mongo import limits
from zkv.gateway.mongo.call import Call, Reply
from zkv.gateway.mongo.command_fields import ANY, DOCUMENT, FLAG, INTEGER, Fields, document_of
from zkv.gateway.mongo.command_table import Needs
from zkv.gateway.mongo.commands.logins import speculative
from zkv.gateway.mongo.frames import EXHAUST_ALLOWED
from zkv.gateway.mongo.handlers import command
from zkv.gateway.mongo.replica_set import NAME
from zkv.net import machine

MAX_WIRE_VERSION: Final = 21  # of MongoDB 7.0
_TERM: Final = Int64(1)
# New drivers announce their abilities in further fields.
_FIELDS: Final[Fields] = {
    **dict.fromkeys(("client", "speculativeAuthenticate"), DOCUMENT),
    "topologyVersion": document_of(processId=ANY, counter=INTEGER),
    "maxAwaitTimeMS": INTEGER,
    "helloOk": FLAG,
}


@command("hello", "isMaster", "ismaster", right=Needs.NOTHING, fields=_FIELDS, takes_other_fields=True)
async def hello(call: Call) -> Reply:
    """Describe the gateway as a member of a replica set, or as a `mongos`.

    With `maxAwaitTimeMS`, the reply waits until the set differs from the `topologyVersion` that the driver knows.
    """
    _remember_client(call)
    replica_set = call.gateway.replica_set
    known = call.command.get("topologyVersion")
    wait_s = _wait_s(call)
    if wait_s and isinstance(known, dict) and known.get("processId") == replica_set.process:
        await replica_set.wait_for_change(known.get("counter", 0), wait_s)
    is_legacy = call.name != "hello"
    return _state(call, "ismaster" if is_legacy else "isWritablePrimary") | _abilities(call, is_legacy=is_legacy)


def _wait_s(call: Call) -> float:
    """Return how long `hello` may wait for a change of the topology: `maxAwaitTimeMS`, up to a limit.

    A streamed `hello` always waits a little. Otherwise the gateway would send replies without a pause. Without
    `maxAwaitTimeMS`, it raises DocumentError.
    """
    wait_s = min(call.number("maxAwaitTimeMS", 0) / 1_000, limits.HELLO_WAIT_S_MAX)
    if not call.request.flags & EXHAUST_ALLOWED:
        return wait_s
    if "maxAwaitTimeMS" not in call.command:
        code = 31368 if "topologyVersion" in call.command else 51756
        raise DocumentError("An isMaster or hello request with exhaust must specify 'maxAwaitTimeMS'", code)
    return max(wait_s, limits.HELLO_STREAM_S)


def _remember_client(call: Call) -> None:
    client = call.command.get("client")
    application = client.get("application") if isinstance(client, dict) else None
    if isinstance(application, dict):
        name = application.get("name", "")
        if not isinstance(name, str):
            raise DocumentError("the field 'application.name' must be a string", Code.TypeMismatch)
        if len(name.encode()) > limits.APPLICATION_BYTES_MAX:
            what = f"the field 'application.name' has more than {limits.APPLICATION_BYTES_MAX} bytes"
            raise DocumentError(what, Code.ClientMetadataAppNameTooLarge)
        call.peer.application = name


def _state(call: Call, primary_field: str) -> dict[str, Any]:
    replica_set, address = call.gateway.replica_set, call.peer.address
    topology = replica_set.topology
    is_primary = address == topology.primary
    now = datetime.fromtimestamp(machine.wall_s(), UTC)
    version = {"processId": replica_set.process, "counter": Int64(replica_set.changes)}
    if call.peer.is_mongos:
        return {primary_field: True, "msg": "isdbgrid", "topologyVersion": version}
    state: dict[str, Any] = {
        "topologyVersion": version,
        "hosts": list(topology.hosts),
        "setName": NAME,
        "setVersion": 1,
        primary_field: is_primary,
        "secondary": not is_primary,
        "me": address,
        "lastWrite": {"opTime": {"ts": Timestamp(int(now.timestamp()), 1), "t": _TERM}, "lastWriteDate": now},
    }
    if topology.primary:
        state["primary"] = topology.primary
    if is_primary:
        state["electionId"] = topology.election_id
    return state


def _abilities(call: Call, *, is_legacy: bool) -> dict[str, Any]:
    abilities = {
        "maxBsonObjectSize": store_limits.DOCUMENT_BYTES_MAX,
        "maxMessageSizeBytes": limits.MESSAGE_BYTES_MAX,
        "maxWriteBatchSize": limits.WRITE_BATCH_MAX,
        "localTime": datetime.fromtimestamp(machine.wall_s(), UTC),
        "logicalSessionTimeoutMinutes": limits.SESSION_MINUTES,
        "connectionId": call.peer.id,
        "minWireVersion": 0,
        "maxWireVersion": MAX_WIRE_VERSION,
        "readOnly": False,
        "ok": 1.0,
    }
    abilities |= speculative(call)
    return {"helloOk": True} | abilities if is_legacy and call.command.get("helloOk") else abilities
