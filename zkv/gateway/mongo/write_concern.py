"""Checks `writeConcern`. Every acknowledged write is on disk on a majority of the replicas, whatever `w` says."""

from collections.abc import Mapping
from typing import Any, Final

from bson import Decimal128

from zkv.documents.errors import Code, DocumentError
from zkv.documents.store.layout.keys import TABLE
from zkv.errors import ZkvError
from zkv.gateway.mongo.call import Call
from zkv.limits import DEFAULT_REPLICAS

_W_MAX: Final = 50  # as in MongoDB

Wanted = int | str | Mapping[str, Any]  # a number of replicas, the name of a mode, or numbers by tag


def wanted_replicas(command: Mapping[str, Any]) -> Wanted:
    """Return the `w` of a command, or 1 without one. Raises DocumentError if it is invalid, so call it first."""
    concern = command.get("writeConcern")
    wanted = concern.get("w") if isinstance(concern, Mapping) else None
    if wanted is None:
        return 1
    if isinstance(wanted, str) or (isinstance(wanted, Mapping) and wanted and all(map(_is_count, wanted.values()))):
        return wanted
    if not _is_count(wanted):
        what = f"writeConcern.w must be a number from 0 to {_W_MAX}, a string, or a document of such numbers"
        raise DocumentError(what, Code.FailedToParse)
    return round(wanted.to_decimal()) if isinstance(wanted, Decimal128) else int(wanted)


def _is_count(value: Any) -> bool:
    """Whether the value is a number that `w` can have. As in MongoDB, a decimal is rounded and a double truncated."""
    if isinstance(value, Decimal128):
        return (number := value.to_decimal()).is_finite() and 0 <= number.to_integral_value() <= _W_MAX
    return isinstance(value, int | float) and not isinstance(value, bool) and -1 < value < _W_MAX + 1


async def concern_error(call: Call, wanted: Wanted) -> dict[str, Any]:
    """Return the reply field `writeConcernError` if the `w` in `wanted` cannot be confirmed, and else an empty dict.

    That is so for an unknown mode, for tags, for more replicas than exist, and if the number of replicas cannot be
    read.
    """
    if isinstance(wanted, str) and wanted != "majority":
        error = DocumentError(f"No write concern mode named '{wanted}' found", Code.UnknownReplWriteConcern)
    elif isinstance(wanted, Mapping):
        error = DocumentError("the replicas have no tags that a write concern could name", Code.NoSuchKey)
    elif isinstance(wanted, int) and wanted > 1:
        try:
            if wanted <= await _replicas(call):
                return {}
            error = DocumentError("Not enough data-bearing nodes", Code.UnsatisfiableWriteConcern)
        except ZkvError as failure:  # the write has taken effect, so the command must not fail
            error = DocumentError(f"the number of replicas is unknown: {failure.what}", Code.WriteConcernTimeout)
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
