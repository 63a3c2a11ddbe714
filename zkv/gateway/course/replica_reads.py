"""Reads from the replica on one given node, for `/get_local`."""

import asyncio
from collections.abc import Callable
from functools import partial
from typing import Final

from zkv.client.aio import AsyncClient
from zkv.core.client import operations as ops
from zkv.core.client.operations import Receipt
from zkv.core.shard.large_values.messages import StoredValue
from zkv.core.shardmap.messages import NodeInfo
from zkv.errors import Unavailable

Connect = Callable[[str], AsyncClient]  # makes a client that sends all requests to this address
connect_to_node: Final[Connect] = partial(AsyncClient, direct=False)
_TRIES: Final = 20
_PAUSE_S: Final = 0.1  # a heartbeat


class ReplicaReads:
    """Reads through a client that sends all requests to one node.

    The first read creates that client. It has all rights, so the caller must check those of the user.
    """

    def __init__(self, connect: Connect) -> None:
        self._connect = connect
        self._client: AsyncClient | None = None
        self._address = ""

    async def read(self, node: NodeInfo, table: str, key: bytes) -> Receipt[StoredValue | None]:
        """Read a key from the replica on `node`, which can be stale, and return the value with its receipt.

        A follower that does not know how stale it is forwards the read, which wakes its shard. So the read is repeated
        until this node itself answers. Raises Unavailable after _TRIES attempts, or another ZkvError.
        """
        for _ in range(_TRIES):
            request = ops.get(key, table=table, r="any")
            request.keeps_headers = True
            client = await self._client_of(node.address)
            receipt: Receipt[StoredValue | None] = await client.ask(ops.with_receipt(request))
            if receipt.node == node.node:
                return receipt
            await asyncio.sleep(_PAUSE_S)
        raise Unavailable(f"the replica on {node.node} does not serve reads now", advice="try again")

    async def close(self) -> None:
        """Close the client to the node, if there is one. The next read creates a new client."""
        client, self._client = self._client, None
        if client is not None:
            await client.close()

    async def _client_of(self, address: str) -> AsyncClient:
        if address != self._address:
            await self.close()
        if self._client is None:
            self._client, self._address = self._connect(address), address
        return self._client
