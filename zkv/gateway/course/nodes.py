"""The course's routes of one node: `/put`, `/get/KEY` and `/status`."""

from typing import Any, Final

import msgspec

from zkv.client.aio import AsyncClient
from zkv.core.client import operations as ops
from zkv.core.client.operations import Receipt
from zkv.core.shard.large_values.messages import LargeValue, StoredValue, size_of
from zkv.core.shardmap.partitioner import partition_key
from zkv.core.shardmap.shard_map import ShardMap
from zkv.errors import InvalidRequest, TooLarge, ZkvError
from zkv.gateway.course.members import Members
from zkv.gateway.course.ring import Ring
from zkv.gateway.course.values import from_bytes, to_bytes, to_json
from zkv.gateway.http import arguments as a
from zkv.gateway.http import limits
from zkv.gateway.http.call import Call
from zkv.gateway.http.connection import Answer
from zkv.gateway.http.messages import Response
from zkv.limits import VALUE_BYTES_MAX

_TABLE: Final = "default"


class PutBody(msgspec.Struct, forbid_unknown_fields=True):
    """The body of `/put`."""

    key: str
    value: msgspec.Raw


_put_body = a.decoder(PutBody)
_value: msgspec.json.Decoder[Any] = msgspec.json.Decoder()


class CourseNode:
    """Answers at one port, as the node with this port. `first`: the port of the first node."""

    def __init__(self, first: int, port: int) -> None:
        self.ring: Ring | None = None  # set by the service
        self._first = first
        self._port = port

    def put(self, call: Call) -> Answer:
        """Store a value."""
        body = a.from_json(call.request.body, _put_body)

        def stored(receipt: Receipt[int]) -> Response:
            failed = self.ring.failed(receipt.shard) if self.ring is not None else []
            return _outcome(200, "success", body.key, len(receipt.holders), failed_nodes=failed)

        def failed(error: ZkvError) -> Response:
            return _outcome(500, "partial_failure", body.key, 0, failed_nodes=[], error=str(error))

        value = _stored_form(body.value)
        if len(value) > VALUE_BYTES_MAX:
            raise TooLarge(f"the value has {len(value)} bytes; the maximum is {VALUE_BYTES_MAX}")
        return call.submit(ops.with_receipt(ops.put(body.key, value, table=_TABLE)), stored, failed)

    def get(self, call: Call, key: bytes) -> Answer:
        """Read a value."""

        def found(value: StoredValue | None) -> Response:
            if value is None:
                return Response(404, to_json({"error": "Key not found"}))
            if isinstance(value, LargeValue):
                return Response(413, to_json({"error": "The value is larger than 1 MiB; read it through /v1"}))
            text = key.decode(errors="backslashreplace")
            row = {"key": text, "value": from_bytes(value), "node": self._port}
            try:
                return Response(200, to_json(row))
            except RecursionError:
                return Response(200, to_json(row | {"value": value.decode(errors="backslashreplace")}))

        return call.submit(ops.get(key, table=_TABLE), found)

    async def status(self, call: Call) -> Response:
        """The keys on this node, and the shards that each node leads."""
        client = call.open(_TABLE)
        ring = await Members(client, self._first).ring()
        body = {
            "node_id": self._port - min(ring.nodes, default=self._port) + 1,
            "port": self._port,
            "data_count": await self._count(client, ring),
            "ring_size": len(ring.map.shards),
            "distribution": ring.distribution(),
            "shards": {str(shard): node for shard, node in ring.leaders().items()},
        }
        return Response(200, to_json(body))

    async def _count(self, client: AsyncClient, ring: Ring) -> int:
        """Count the keys of a small table. Of a larger one, return the last count of the node."""
        shard_map, own, count, size = ShardMap(ring.map), set(ring.shards_of(self._port)), 0, 0
        table = shard_map.table(_TABLE)
        if table is None:
            return 0
        rows = 0
        async for key, value in client.scan(table=_TABLE, limit=limits.COURSE_COUNTED_ROWS_MAX + 1):
            shard = shard_map.locate(table.table, partition_key(table.partitioner, key))
            count += shard is not None and shard.shard in own
            rows, size = rows + 1, size + size_of(value)
            if rows > limits.COURSE_COUNTED_ROWS_MAX or size > limits.COURSE_COUNTED_BYTES_MAX:
                replicas = await Members(client, self._first).replicas(self._port)
                return sum(max(replica["rows"], 0) for replica in replicas.values())
        return count


def _stored_form(value: msgspec.Raw) -> bytes:
    """Raises InvalidRequest, and TooLarge before the objects of a large value are built."""
    text = bytes(value)
    if text[:1] != b'"' and len(text) > limits.COURSE_JSON_BYTES_MAX:
        raise TooLarge(f"the value has {len(text)} bytes of JSON; the maximum is {limits.COURSE_JSON_BYTES_MAX}")
    try:
        return to_bytes(a.from_json(text, _value))
    except RecursionError:
        raise InvalidRequest("the value is nested too deeply") from None


def _outcome(status: int, text: str, key: str, replicated: int, **members: object) -> Response:
    return Response(status, to_json({"status": text, "key": key, "replicated": replicated, **members}))
