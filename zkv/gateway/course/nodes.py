"""The course's routes of one node: `/put`, `/get/KEY`, their local forms, and `/status`."""

from functools import partial
from typing import Any

import msgspec

from zkv.core.client import operations as ops
from zkv.core.client.operations import Receipt
from zkv.core.shard.large_values.messages import LargeValue, StoredValue
from zkv.errors import InvalidRequest, NoSuchTable, NotPossible, TooLarge, ZkvError
from zkv.gateway.course.key_counts import count_keys
from zkv.gateway.course.members import current_ring
from zkv.gateway.course.replica_reads import Connect, ReplicaReads, connect_to_node
from zkv.gateway.course.ring import TABLE, Ring
from zkv.gateway.course.values import from_bytes, to_bytes, to_json
from zkv.gateway.http import arguments as a
from zkv.gateway.http import limits
from zkv.gateway.http.call import Call
from zkv.gateway.http.connection import Answer
from zkv.gateway.http.messages import Response
from zkv.limits import VALUE_BYTES_MAX


class PutBody(msgspec.Struct, forbid_unknown_fields=True):
    """The body of `/put`."""

    key: str
    value: msgspec.Raw


_put_body = a.decoder(PutBody)
_value: msgspec.json.Decoder[Any] = msgspec.json.Decoder()


class CourseNode:
    """Answers the requests at `port` in the place of one node. `first` is the port of the first node."""

    def __init__(self, first: int, port: int, connect: Connect = connect_to_node) -> None:
        self.replica_reads = ReplicaReads(connect)
        self.ring: Ring | None = None  # set by the service
        self._first = first
        self._port = port

    def put(self, call: Call) -> Answer:
        """Answer `/put`: store the body's JSON value under its key in the table `default`.

        The response counts the replicas that have the write, and lists the shard's nodes that are down. A failed write
        gives 500 with the status `partial_failure`.
        """
        body = a.from_json(call.request.body, _put_body)

        def stored(receipt: Receipt[int]) -> Response:
            failed = self.ring.failed(receipt.shard) if self.ring is not None else []
            return _outcome(200, "success", body.key, len(receipt.holders), failed_nodes=failed)

        def failed(error: ZkvError) -> Response:
            down = self.ring.failed(self.ring.shard_of(body.key.encode()) or 0) if self.ring is not None else []
            return _outcome(500, "partial_failure", body.key, 0, failed_nodes=down, error=str(error))

        value = _stored_form(body.value)
        if len(value) > VALUE_BYTES_MAX:
            raise TooLarge(f"the value has {len(value)} bytes; the maximum is {VALUE_BYTES_MAX}")
        return call.submit(ops.with_receipt(ops.put(body.key, value, table=TABLE)), stored, failed)

    def put_local(self, call: Call) -> Answer:
        """Answer `/put_local` by raising NotPossible, because zkv never writes to a single replica."""
        call.open(TABLE)
        a.from_json(call.request.body, _put_body)
        what = "no replica is written alone: each applies the log of its shard's leader, so that all stay equal"
        raise NotPossible(what, advice="use /put")

    def get(self, call: Call, key: bytes) -> Answer:
        """Answer `/get/KEY` by a linearizable read of the table `default`, whichever nodes have the key.

        A missing key gives 404, and a value above 1 MiB gives 413.
        """
        return call.submit(ops.get(key, table=TABLE), partial(self._found, key))

    async def get_local(self, call: Call, key: bytes) -> Response:
        """Answer `/get_local/KEY` from the replica on this node, which can be stale.

        If this node has no replica of the key's shard, the response is 404 and names the nodes that have one.
        """
        ring = (await current_ring(call.open(TABLE), self._first)).only(TABLE)
        shard = ring.shard_of(key)
        if shard is None:
            return self._found(key, None)
        holders = [f"node:{port}" for port in ring.nodes if shard in ring.shards_of(port)]
        if f"node:{self._port}" not in holders:
            return Response(404, to_json({"error": "Key not found", "shard": shard, "replicas": holders}))
        receipt = await self.replica_reads.read(ring.nodes[self._port], TABLE, key)
        role = "leader" if receipt.stale_ms < 0 else "follower"
        return self._found(key, receipt.result, shard=receipt.shard, role=role)

    async def status(self, call: Call) -> Response:
        """Answer `/status`: the keys on each node, and the leader of each shard.

        Without the parameter `table`, the keys are those of the table `default`, and the leaders those of all tables.
        """
        table = call.query.get("table", TABLE)
        client = call.open(table)
        whole = await current_ring(client, self._first)
        ring = whole.only(table)
        if not ring.map.tables and table != TABLE:
            raise NoSuchTable(f"there is no table {table!a}")
        counts = await count_keys(client, ring)
        keys, led = counts.by_shard, ring if "table" in call.query else whole
        body = {
            "node_id": self._port - min(ring.nodes, default=self._port) + 1,
            "port": self._port,
            "data_count": ring.keys_on(self._port, keys),
            "keys": keys.total(),
            "key_distribution": {f"node:{port}": ring.keys_on(port, keys) for port in ring.nodes},
            "keys_by_shard": {str(info.shard): keys[info.shard] for info in ring.map.shards},
            "ring_size": len(led.map.shards),
            "distribution": led.distribution(),
            "shards": {str(shard): node for shard, node in led.leaders().items()},
        }
        return Response(200, to_json(body | counts.remark()))

    def _found(self, key: bytes, value: StoredValue | None, **members: object) -> Response:
        if value is None:
            return Response(404, to_json({"error": "Key not found"}))
        if isinstance(value, LargeValue):
            return Response(413, to_json({"error": "The value is larger than 1 MiB; read it through /v1"}))
        row = {"key": key.decode(errors="backslashreplace"), "value": from_bytes(value), "node": self._port, **members}
        try:
            return Response(200, to_json(row))
        except RecursionError:
            return Response(200, to_json(row | {"value": value.decode(errors="backslashreplace")}))


def _stored_form(value: msgspec.Raw) -> bytes:
    """Return the bytes that store a JSON value. Raises InvalidRequest, and TooLarge before it decodes a large value."""
    text = bytes(value)
    if text[:1] != b'"' and len(text) > limits.COURSE_JSON_BYTES_MAX:
        raise TooLarge(f"the value has {len(text)} bytes of JSON; the maximum is {limits.COURSE_JSON_BYTES_MAX}")
    try:
        return to_bytes(a.from_json(text, _value))
    except RecursionError:
        raise InvalidRequest("the value is nested too deeply") from None


def _outcome(status: int, text: str, key: str, replicated: int, **members: object) -> Response:
    return Response(status, to_json({"status": text, "key": key, "replicated": replicated, **members}))
