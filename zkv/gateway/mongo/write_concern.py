"""Checks `writeConcern`. Every acknowledged write is on disk on a majority of the replicas, whatever `w` says."""

from collections.abc import Mapping
from typing import Any, Final

from zkv.documents.errors import Code, DocumentError
from zkv.documents.store.layout.keys import TABLE
from zkv.gateway.mongo.call import Call
from zkv.limits import DEFAULT_REPLICAS

_UNKNOWN_MODE: Final = 79


async def concern_error(call: Call) -> dict[str, Any]:
    """Return a `writeConcernError` if `w` is an unknown mode or exceeds the number of replicas, and else nothing."""
    concern = call.command.get("writeConcern")
    wanted = concern.get("w") if isinstance(concern, Mapping) else None
    if isinstance(wanted, str) and wanted != "majority":
        error = DocumentError(f"No write concern mode named '{wanted}' found", _UNKNOWN_MODE)
    elif isinstance(wanted, int) and wanted > 1 and wanted > await _replicas(call):
        error = DocumentError("Not enough data-bearing nodes", Code.UnsatisfiableWriteConcern)
    else:
        return {}
    fields = {"code": error.code, "codeName": error.code_name, "errmsg": error.what, "errInfo": {}}
    return {"writeConcernError": fields}


async def _replicas(call: Call) -> int:
    """How many replicas each document has at least. While the table grows, a shard has fewer than the table wants."""
    shard_map = await call.gateway.client.shard_map()
    table = next((table for table in shard_map.tables if table.name == TABLE), None)
    if table is None:
        return DEFAULT_REPLICAS
    voters = [len(info.membership.voters) for info in shard_map.shards if info.table == table.table]
    return min([table.replicas, *voters])
