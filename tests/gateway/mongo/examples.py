"""A valid example of each command, for the database `shop`."""

from typing import Any

from bson import Int64

from tests.gateway.mongo.secured import SESSION
from zkv.gateway.mongo.dispatch import COMMANDS

_ADMIN = {"$db": "admin"}
_END = {"lsid": SESSION, "txnNumber": Int64(1), "autocommit": False, **_ADMIN}
_UPDATE = {"q": {}, "u": {"$set": {"a": 1}}}
_ON_PEOPLE = ("find", "count", "listIndexes", "collStats", "collstats", "create", "collMod", "drop", "validate")
_FOR_ADMIN = ("getCmdLineOpts", "hostInfo", "listShards", "replSetGetStatus", "listDatabases", "top", "currentOp")
_OF_SESSIONS = ("refreshSessions", "endSessions", "killSessions")


def pipeline(*stages: Any, on: object = "people") -> dict[str, Any]:
    return {"aggregate": on, "pipeline": list(stages), "cursor": {}}


_COMMANDS: list[dict[str, Any]] = [
    *({name: "people"} for name in _ON_PEOPLE),
    *({name: 1, **_ADMIN} for name in _FOR_ADMIN),
    *({name: [SESSION]} for name in _OF_SESSIONS),
    *({name: []} for name in ("killAllSessions", "killAllSessionsByPattern")),
    *({name: "people", "update": {"$set": {"a": 2}}} for name in ("findAndModify", "findandmodify")),
    *({name: "people", "index": "*"} for name in ("dropIndexes", "deleteIndexes")),
    *({name: 1, **_END} for name in ("commitTransaction", "abortTransaction")),
    {"getMore": Int64(1), "collection": "people"},
    {"killCursors": "people", "cursors": [Int64(1)]},
    {"distinct": "people", "key": "a"},
    pipeline(),
    {"explain": {"find": "people"}},
    {"insert": "people", "documents": [{}]},
    {"update": "people", "updates": [_UPDATE]},
    {"delete": "people", "deletes": [{"q": {}, "limit": 1}]},
    {"createIndexes": "people", "indexes": [{"key": {"a": 1}, "name": "a"}]},
    {"renameCollection": "shop.people", "to": "shop.persons", **_ADMIN},
    {"shardCollection": "shop.people", "key": {"_id": "hashed"}, **_ADMIN},
    {"enableSharding": "shop", **_ADMIN},
    {"getParameter": "*", **_ADMIN},
    {"getLog": "*", **_ADMIN},
    {"balancerStatus": 1, **_ADMIN},
    {"killOp": 1, "op": 1, **_ADMIN},
    {"createUser": "new", "pwd": "secret", "roles": []},
    {"updateUser": "missing", "roles": []},
    {"dropUser": "missing"},
    *({name: "missing", "roles": ["read"]} for name in ("grantRolesToUser", "revokeRolesFromUser")),
    {"configureFailPoint": "failCommand", "mode": "off", **_ADMIN},
    {"saslStart": 1, "mechanism": "PLAIN", "payload": b""},
    {"saslContinue": 1, "conversationId": 1, "payload": b""},
]
EXAMPLES: dict[str, dict[str, Any]] = {
    **{name: {name: 1} for name in COMMANDS},
    **{next(iter(command)): command for command in _COMMANDS},
    "aggregate $lookup": pipeline({"$lookup": {"from": "orders", "pipeline": [], "as": "x"}}),
    "aggregate $facet $unionWith": pipeline({"$facet": {"a": [{"$unionWith": "orders"}]}}),
    "aggregate $graphLookup": pipeline(
        {"$graphLookup": {"from": "orders", "startWith": 1, "connectFromField": "a", "connectToField": "a", "as": "x"}}
    ),
    "aggregate $out": pipeline({"$out": "people"}),
    "aggregate $merge into crm": pipeline({"$merge": {"into": {"db": "crm", "coll": "people"}}}),
    "aggregate $documents": pipeline({"$documents": [{}]}, on=1),
    "aggregate $documents $out": pipeline({"$documents": [{}]}, {"$out": "people"}, on=1),
    "aggregate $collStats": pipeline({"$collStats": {"count": {}}}),
    "aggregate $changeStream": pipeline({"$changeStream": {}}) | {"cursor": {"batchSize": 0}},
    "aggregate $changeStream of shop": pipeline({"$changeStream": {}}, on=1) | {"cursor": {"batchSize": 0}},
    "aggregate $changeStream of all": pipeline({"$changeStream": {"allChangesForCluster": True}}, on=1)
    | {"cursor": {"batchSize": 0}, **_ADMIN},
    "aggregate $currentOp": pipeline({"$currentOp": {}}, on=1) | _ADMIN,
    "aggregate $currentOp of all": pipeline({"$currentOp": {"allUsers": True}}, on=1) | _ADMIN,
    "find system.profile": {"find": "system.profile"},
    "drop system.profile": {"drop": "system.profile"},
    "profile slowms": {"profile": 1, "slowms": 5},
    "explain update": {"explain": {"update": "people", "updates": [_UPDATE]}},
}
