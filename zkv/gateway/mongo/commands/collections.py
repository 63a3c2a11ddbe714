"""Commands on databases, collections and indexes."""

from collections.abc import Mapping, Sequence
from typing import Any, Final

import bson

from zkv.documents.errors import Code, DocumentError
from zkv.documents.query import compile_filter
from zkv.documents.store.collection import Namespace
from zkv.documents.store.parallel import at_once
from zkv.documents.store.validation import OPTIONS
from zkv.gateway.mongo.call import Call, Command, Reply
from zkv.gateway.mongo.rights import may_see
from zkv.gateway.mongo.splicing import cursor_reply


async def create(call: Call) -> Reply:
    """Create a collection."""
    # Tools that restore a collection name the index of `_id`, which each collection has.
    options = {name: value for name, value in call.options.items() if name != "idIndex"}
    await call.run(call.store.create_collection(call.namespace, options))
    return {"ok": 1.0}


async def modify(call: Call) -> Reply:
    """Change which documents a collection accepts, or an option of an index."""
    return {**await call.run(call.store.modify_collection(call.namespace, call.options)), "ok": 1.0}


async def drop(call: Call) -> Reply:
    """Drop a collection."""
    return {**await call.run(call.store.drop_collection(call.namespace)), "ok": 1.0}


async def drop_database(call: Call) -> Reply:
    """Drop all collections of the database."""
    return {**await call.run(call.store.drop_database(call.database)), "ok": 1.0}


async def rename_collection(call: Call) -> Reply:
    """Rename a collection, also into another database."""
    source, target = _namespace(call.text("renameCollection")), _namespace(call.text("to"))
    drops_target = bool(call.command.get("dropTarget"))
    await call.run(call.store.rename_collection(source, target, drop_target=drops_target))
    return {"ok": 1.0}


def _namespace(text: str) -> Namespace:
    database, dot, collection = text.partition(".")
    if not dot:
        raise DocumentError(f"Invalid namespace specified '{text}'", Code.InvalidNamespace)
    return Namespace(database, collection)


async def list_collections(call: Call) -> Reply:
    """The collections of the database."""
    found = await call.run(call.store.list_collections(call.database))
    listed = await _matching(call, [one for one in found if may_see(call, call.database, one["name"])])
    if call.command.get("nameOnly"):
        listed = [{"name": one["name"], "type": one["type"]} for one in listed]
    return _all_documents(f"{call.database}.$cmd.listCollections", listed)


async def _matching(call: Call, found: list[dict[str, Any]]) -> list[dict[str, Any]]:
    """The entries of a list that match the filter of the command."""
    spec = call.document("filter")
    return await call.run(at_once(lambda: list(filter(compile_filter(spec).matches, found))))


async def list_databases(call: Call) -> Reply:
    """All databases. Their sizes are estimates."""
    names = [name for name in await call.run(call.store.list_databases()) if await _may_see_any(call, name)]
    databases: list[dict[str, Any]] = [{"name": name} for name in names]
    if not call.command.get("nameOnly"):
        for one in databases:
            size = (await _database_stats(call, one["name"]))["dataSize"]
            one |= {"sizeOnDisk": bson.Int64(size), "empty": not size}
    listed = await _matching(call, databases)
    if call.command.get("nameOnly"):
        return {"databases": listed, "ok": 1.0}
    total = sum(one["sizeOnDisk"] for one in listed)
    return {"databases": listed, "totalSize": bson.Int64(total), "totalSizeMb": total >> 20, "ok": 1.0}


async def _may_see_any(call: Call, database: str) -> bool:
    """Whether the client may read a collection of the database."""
    if may_see(call, database):
        return True
    found = await call.run(call.store.list_collections(database))
    return any(may_see(call, database, one["name"]) for one in found)


async def create_indexes(call: Call) -> Reply:
    """Create indexes while other clients write."""
    specs = call.array("indexes")
    if any(isinstance(spec, Mapping) and "name" not in spec for spec in specs):
        raise DocumentError("The 'name' field is a required property of an index specification", Code.FailedToParse)
    return {**await call.run(call.store.create_indexes(call.namespace, specs)), "ok": 1.0}


async def list_indexes(call: Call) -> Reply:
    """The indexes of a collection."""
    return _all_documents(str(call.namespace), await call.run(call.store.list_indexes(call.namespace)))


async def drop_indexes(call: Call) -> Reply:
    """Drop one, several or all indexes."""
    wanted = call.command.get("index")
    before = await call.run(call.store.drop_indexes(call.namespace, wanted))
    note = {"msg": "non-_id indexes dropped for collection"} if wanted == "*" else {}
    return {"nIndexesWas": before, **note, "ok": 1.0}


async def collection_stats(call: Call) -> Reply:
    """Number and size of the documents of a collection."""
    return {**await call.run(call.store.collection_stats(call.namespace)), "ok": 1.0}


async def database_stats(call: Call) -> Reply:
    """Number and size of the documents of the database."""
    return {"db": call.database, **await _database_stats(call, call.database), "scaleFactor": 1, "ok": 1.0}


async def _database_stats(call: Call, database: str) -> dict[str, Any]:
    collections = await call.run(call.store.list_collections(database))
    found = [
        await call.run(call.store.collection_stats(Namespace(database, collection["name"])))
        for collection in collections
    ]
    objects, size = sum(one["count"] for one in found), sum(one["size"] for one in found)
    return {
        "collections": len(found),
        "views": 0,
        "objects": objects,
        "avgObjSize": size / objects if objects else 0.0,
        "dataSize": size,
        "storageSize": sum(one["storageSize"] for one in found),
        "indexes": sum(one["nindexes"] for one in found),
        "indexSize": 0,
    }


def _all_documents(namespace: str, documents: Sequence[Mapping[str, Any]]) -> Reply:
    return cursor_reply(namespace, 0, [bson.encode(document) for document in documents])


_DROP_INDEXES: Final = Command(drop_indexes, frozenset({"index"}))
COMMANDS: Final = {
    "create": Command(create),
    "collMod": Command(modify, frozenset({*OPTIONS, "index"})),
    "drop": Command(drop),
    "dropDatabase": Command(drop_database),
    "renameCollection": Command(rename_collection, frozenset({"to", "dropTarget"}), is_for_admin=True),
    "listCollections": Command(
        list_collections, frozenset({"filter", "nameOnly", "authorizedCollections", "cursor", "includePendingDrops"})
    ),
    "listDatabases": Command(
        list_databases, frozenset({"filter", "nameOnly", "authorizedDatabases"}), is_for_admin=True
    ),
    "createIndexes": Command(create_indexes, frozenset({"indexes", "commitQuorum", "ignoreUnknownIndexOptions"})),
    "listIndexes": Command(list_indexes, frozenset({"cursor", "includeBuildUUIDs"})),
    "dropIndexes": _DROP_INDEXES,
    "deleteIndexes": _DROP_INDEXES,
    **dict.fromkeys(("collStats", "collstats"), Command(collection_stats)),
    **dict.fromkeys(("dbStats", "dbstats"), Command(database_stats)),
}
