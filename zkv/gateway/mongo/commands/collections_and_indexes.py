"""Commands on databases, collections and indexes."""

from collections.abc import Mapping, Sequence
from typing import Any, Final

import bson

from zkv.core.access.rules import Right
from zkv.core.formats.tenant_spellings import shown, stored_database
from zkv.documents.errors import Code, DocumentError
from zkv.documents.query import compile_filter
from zkv.documents.store.catalogue.access_rights import ALL
from zkv.documents.store.catalogue.validators import IMAGES
from zkv.documents.store.indexes.mongodb_form import all_for_mongodb
from zkv.documents.store.indexes.specs import check_id_index
from zkv.documents.store.layout.collection import Namespace
from zkv.documents.store.layout.limits import NAMESPACE_BYTES_MAX
from zkv.documents.store.layout.parallel import OF_MALFORMED_ROWS, at_once
from zkv.documents.store.operations.statistics_stages import scaled
from zkv.gateway.mongo.call import Call, Reply
from zkv.gateway.mongo.command_fields import (
    ARRAY,
    BOOLEAN,
    CURSOR,
    DOCUMENT,
    FLAG,
    HINT,
    NUMBER,
    TEXT,
    Fields,
    array_of,
    check_value,
    document_of,
    either,
)
from zkv.gateway.mongo.command_table import Needs
from zkv.gateway.mongo.create_options import same_options, without_unknown_options
from zkv.gateway.mongo.handlers import command
from zkv.gateway.mongo.raw_replies import cursor_reply
from zkv.gateway.mongo.rights import granted_databases

_VALIDATION: Final[Fields] = {"validator": DOCUMENT, "validationLevel": TEXT, "validationAction": TEXT}
_OPTIONS: Final[Fields] = {**_VALIDATION, IMAGES: document_of(enabled=FLAG)}
# The store refuses the options that would change what a collection does.
_CREATE_FIELDS: Final[Fields] = {
    **_OPTIONS,
    **dict.fromkeys(("collation", "idIndex", "storageEngine", "indexOptionDefaults"), DOCUMENT),
    **dict.fromkeys(("timeseries", "encryptedFields"), DOCUMENT),
    **dict.fromkeys(("capped", "autoIndexId", "temp", "recordIdsReplicated"), FLAG),
    **dict.fromkeys(("size", "max", "flags", "expireAfterSeconds"), NUMBER),
    "clusteredIndex": either(DOCUMENT, BOOLEAN),
    "viewOn": TEXT,
    "pipeline": ARRAY,
}
_LIST_FIELDS: Final[Fields] = {"filter": DOCUMENT, "nameOnly": FLAG}


@command("create", right=Needs.WRITE, fields=_CREATE_FIELDS, is_in_transactions=True)
async def create(call: Call) -> Reply:
    """Create a collection."""
    # Tools that restore a collection name the index of `_id`, which each collection has.
    options = {name: value for name, value in call.options.items() if name != "idIndex"}
    if call.options.get("idIndex") is not None:
        check_id_index(call.options["idIndex"], options)
    try:
        await call.run(call.store.create_collection(call.namespace, options))
    except DocumentError as error:
        if error.code != Code.NamespaceExists or call.transaction is not None or not await _exists(call, options):
            raise
    return {"ok": 1.0}


async def _exists(call: Call, options: Mapping[str, Any]) -> bool:
    """Return whether the collection already exists with equivalent options, so that `create` can succeed again."""
    listed = await call.run(call.store.list_collections(call.database, call.namespace.collection))
    found = [one["options"] for one in listed if one["name"] == call.namespace.collection]
    return any(same_options(options, stored) for stored in found)


@command(
    "collMod",
    right=Needs.WRITE,
    fields={
        **_OPTIONS,
        "viewOn": TEXT,
        "pipeline": ARRAY,
        "index": DOCUMENT,
        "cappedSize": NUMBER,
        "cappedMax": NUMBER,
    },
)
async def modify(call: Call) -> Reply:
    """Change which documents a collection accepts, an option of an index, or the definition of a view."""
    if not _VALIDATION.keys().isdisjoint(call.command):
        call.pass_validators()
    return {**await call.run(call.store.modify_collection(call.namespace, call.options)), "ok": 1.0}


@command("convertToCapped", right=Needs.WRITE, fields={"size": NUMBER})
async def convert_to_capped(call: Call) -> Reply:
    """Is refused, because concurrent writes would be lost."""
    advice = "create a capped collection, copy the documents with $merge, and rename it"
    raise DocumentError(f"convertToCapped is not supported: {advice}", Code.CommandNotSupported)


@command("drop", right=Needs.WRITE)
async def drop(call: Call) -> Reply:
    """Drop a collection."""
    return {**await call.run(call.store.drop_collection(call.namespace)), "ok": 1.0}


@command("dropDatabase", right=Needs.ADMIN)
async def drop_database(call: Call) -> Reply:
    """Drop all collections of the database."""
    return {**await call.run(call.store.drop_database(call.database)), "ok": 1.0}


@command("renameCollection", right=Needs.WRITE, value=TEXT, fields={"to": TEXT, "dropTarget": FLAG}, is_for_admin=True)
async def rename_collection(call: Call) -> Reply:
    """Rename a collection, also into another database."""
    source, target = _namespace(call.text("renameCollection")), _namespace(call.text("to"))
    drops_target = bool(call.command.get("dropTarget"))
    has_users = call.rights is not None
    await call.run(call.store.rename_collection(source, target, drop_target=drops_target, has_users=has_users))
    return {"ok": 1.0}


def _namespace(text: str) -> Namespace:
    database, dot, collection = text.partition(".")
    if not dot:
        raise DocumentError(f"Invalid namespace specified '{text}'", Code.InvalidNamespace)
    return Namespace(stored_database(database), collection)


@command(
    "listCollections",
    right=Needs.READ,
    fields={**_LIST_FIELDS, "authorizedCollections": FLAG, "includePendingDrops": FLAG, "cursor": CURSOR},
)
async def list_collections(call: Call) -> Reply:
    """The collections of the database that the user may read."""
    name = call.document("filter").get("name")  # drivers filter by name to get the options of one collection
    prefix = name[:NAMESPACE_BYTES_MAX] if type(name) is str else ""
    found = await call.run(call.store.list_collections(call.database, prefix))
    listed = await _matching(call, found)
    if call.command.get("nameOnly"):
        listed = [{"name": one["name"], "type": one["type"]} for one in listed]
    return _all_documents(str(Namespace(call.database, "$cmd.listCollections")), listed)


async def _matching(call: Call, found: list[dict[str, Any]]) -> list[dict[str, Any]]:
    """The entries of a list that match the filter of the command."""
    spec = call.document("filter")
    return await call.run(at_once(lambda: list(filter(compile_filter(spec).matches, found))))


@command(
    "listDatabases",
    right=Needs.READ,
    fields={**_LIST_FIELDS, "authorizedDatabases": FLAG, "tenants": FLAG},
    is_for_admin=True,
)
async def list_databases(call: Call) -> Reply:
    """The databases with collections that the user may read, and their sizes. `tenants: false` leaves out tenants."""
    with_tenants = bool(call.command.get("tenants", True))
    names = await call.run(call.store.list_databases(with_tenants=with_tenants))
    if with_tenants and call.caller.tenants.grants:
        names = sorted({*names, *map(shown, await call.run(granted_databases(call.caller)))})
    databases: list[dict[str, Any]] = [{"name": name} for name in names]
    if not call.command.get("nameOnly"):
        for one in databases:
            size = await _estimated_size(call, stored_database(one["name"]))
            one |= {"sizeOnDisk": bson.Int64(size or 0), "empty": size == 0}
    listed = await _matching(call, databases)
    if call.command.get("nameOnly"):
        return {"databases": listed, "ok": 1.0}
    total = sum(one["sizeOnDisk"] for one in listed)
    return {"databases": listed, "totalSize": bson.Int64(total), "totalSizeMb": total >> 20, "ok": 1.0}


@command(
    "createIndexes",
    right=Needs.WRITE,
    fields={"indexes": array_of(DOCUMENT), "commitQuorum": either(TEXT, NUMBER), "ignoreUnknownIndexOptions": FLAG},
    is_in_transactions=True,
)
async def create_indexes(call: Call) -> Reply:
    """Create indexes while other clients write."""
    specs = call.array("indexes")
    if call.command.get("ignoreUnknownIndexOptions"):
        specs = list(map(without_unknown_options, specs))
    for spec in specs:
        if "name" not in spec:
            raise DocumentError("The 'name' field is a required property of an index specification", Code.FailedToParse)
        check_value("createIndexes.indexes.name", spec["name"], TEXT)
    return {**await call.run(call.store.create_indexes(call.namespace, specs)), "ok": 1.0}


@command("listIndexes", right=Needs.READ, fields={"cursor": CURSOR, "includeBuildUUIDs": FLAG})
async def list_indexes(call: Call) -> Reply:
    """The indexes of a collection."""
    listed = await call.run(call.store.list_indexes(call.namespace))
    return _all_documents(str(call.namespace), all_for_mongodb(listed))


@command("dropIndexes", "deleteIndexes", right=Needs.WRITE, fields={"index": either(HINT, ARRAY)})
async def drop_indexes(call: Call) -> Reply:
    """Drop one, several or all indexes."""
    wanted = call.command.get("index")
    before = await call.run(call.store.drop_indexes(call.namespace, wanted))
    note = {"msg": "non-_id indexes dropped for collection"} if wanted == "*" else {}
    return {"nIndexesWas": before, **note, "ok": 1.0}


@command(
    "validate",
    right=Needs.ADMIN,
    fields=dict.fromkeys(("full", "background", "scandata", "metadata", "checkBSONConformance", "repair"), FLAG),
)
async def validate(call: Call) -> Reply:
    """Check the documents of a collection, their number and the indexes, while other clients write."""
    call.refuse("repair")
    call.authority.require(Right.ADMIN, call.namespace)
    return {**await call.run(call.store.validate(call.namespace)), "ok": 1.0}


@command("collStats", "collstats", right=Needs.READ, fields={"scale": NUMBER, "verbose": FLAG})
async def collection_stats(call: Call) -> Reply:
    """Number and size of the documents of a collection."""
    return {**_scaled(call, await call.run(call.store.collection_stats(call.namespace))), "ok": 1.0}


def _scaled(call: Call, stats: Mapping[str, Any]) -> dict[str, Any]:
    """Return the statistics with their sizes divided by the command's `scale`."""
    return scaled(stats, call.number("scale", 1, least=1))


@command("dbStats", "dbstats", right=Needs.READ, fields={"scale": NUMBER, "freeStorage": FLAG})
async def database_stats(call: Call) -> Reply:
    """Number and size of the documents of the database."""
    call.authority.require(Right.READ, Namespace(call.database, ALL))  # otherwise the sums would omit collections
    return {"db": shown(call.database), **_scaled(call, await _database_stats(call, call.database)), "ok": 1.0}


async def _estimated_size(call: Call, database: str) -> int | None:
    """Return the size of a database, or None if it has malformed rows. These must not hide the other databases."""
    try:
        size: int = (await _database_stats(call, database))["dataSize"]
    except OF_MALFORMED_ROWS:
        return None
    except DocumentError as error:
        if error.code in (Code.MaxTimeMSExpired, Code.Interrupted):
            raise
        return None
    return size if 0 <= size < 2**50 else None


async def _database_stats(call: Call, database: str) -> dict[str, Any]:
    store = call.store_for(database)
    listed = await call.run(store.list_collections(database))
    collections = [one for one in listed if one["type"] != "view"]
    found = [
        await call.run(store.collection_stats(Namespace(database, collection["name"]))) for collection in collections
    ]
    objects, size = sum(one["count"] for one in found), sum(one["size"] for one in found)
    return {
        "collections": len(found),
        "views": len(listed) - len(found),
        "objects": objects,
        "avgObjSize": size / objects if objects else 0.0,
        "dataSize": size,
        "storageSize": sum(one["storageSize"] for one in found),
        "indexes": sum(one["nindexes"] for one in found),
        "indexSize": sum(one["totalIndexSize"] for one in found),
    }


def _all_documents(namespace: str, documents: Sequence[Mapping[str, Any]]) -> Reply:
    return cursor_reply(namespace, 0, [bson.encode(document) for document in documents])
