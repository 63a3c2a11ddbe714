"""Transactions of HTTP clients, `{"if": [...], "then": [...], "else": [...]}`, and requests that take effect once.

All rows are read first and become conditions of the commit. So the whole response is known before the commit. With an
`Idempotency-Key`, the same commit stores it with its TTL, and a repeated request gets the stored one.
"""

import asyncio
from collections.abc import Sequence
from hashlib import blake2b
from typing import Final, NamedTuple

import msgspec

from zkv.client.aio import AsyncClient
from zkv.client.async_transaction import AsyncTransaction, transact
from zkv.errors import InvalidRequest, NoSuchTable
from zkv.gateway.http import rows
from zkv.gateway.http.messages import Request
from zkv.gateway.http.problems import KeyReused

REQUESTS_TABLE: Final = "http-requests"  # by Idempotency-Key
KEPT_S: Final = 86_400.0
_KEY_CHARACTERS_MAX: Final = 255
_TIMEOUT_S: Final = 5.0


class TransactionBody(msgspec.Struct, forbid_unknown_fields=True):
    """If all conditions hold, `then` is executed, or else `otherwise`."""

    conditions: list[rows.Condition] = msgspec.field(name="if", default_factory=list)
    then: list[rows.Operation] = []
    otherwise: list[rows.Operation] = msgspec.field(name="else", default_factory=list)


class Result(msgspec.Struct):
    """The response. `succeeded`: whether the conditions held. `results` are those of the executed operations."""

    succeeded: bool
    results: list[rows.Row]


class Stored(msgspec.Struct):
    """The response to an earlier request, and what identifies that request."""

    fingerprint: bytes
    result: Result


class Once(NamedTuple):
    """A request that must take effect once, however often it is sent."""

    key: bytes
    fingerprint: bytes


_stored = msgspec.msgpack.Decoder(Stored)


def once_of(request: Request) -> Once | None:
    """What the header `Idempotency-Key` asks for. Raises InvalidRequest."""
    key = request.headers.get(b"idempotency-key")
    if key is None:
        return None
    if not 0 < len(key) <= _KEY_CHARACTERS_MAX:
        raise InvalidRequest(f"an Idempotency-Key has 1 to {_KEY_CHARACTERS_MAX} characters")
    digest = blake2b(request.target + b"\n" + request.body, digest_size=16)
    return Once(key, digest.digest())


class Transactions:
    """Executes transactions for all connections."""

    def __init__(self, client: AsyncClient) -> None:
        self._client = client

    async def run(self, body: TransactionBody, once: Once | None = None) -> Result:
        """Execute the transaction; after a conflict with another write, again. Raises Conflict after the timeout."""
        try:
            return await transact(self._client, lambda txn: self._attempt(txn, body, once, KEPT_S), _TIMEOUT_S)
        except InvalidRequest as error:
            if once is None or isinstance(error, KeyReused) or error.effect != "none":
                raise
        # The shard of the response may have its maximum of rows with a TTL. Any other cause gives the same error again.
        return await transact(self._client, lambda txn: self._attempt(txn, body, once, None), _TIMEOUT_S)

    async def _attempt(
        self, txn: AsyncTransaction, body: TransactionBody, once: Once | None, kept_s: float | None
    ) -> Result:
        if once is not None and (earlier := await self._earlier(txn, once)) is not None:
            txn.cancel()
            return earlier
        values = await _read(txn, body.conditions)
        succeeded = all(
            one.holds(txn.version_read(one.name(), table=one.table), value)
            for one, value in zip(body.conditions, values, strict=True)
        )
        operations = body.then if succeeded else body.otherwise
        await _read(txn, [one for one in operations if not isinstance(one, rows.Put)])
        result = Result(succeeded, [await _execute(txn, one) for one in operations])
        if once is not None:
            stored = msgspec.msgpack.encode(Stored(once.fingerprint, result))
            txn.put(once.key, stored, table=REQUESTS_TABLE, ttl_s=kept_s)
        return result

    async def _earlier(self, txn: AsyncTransaction, once: Once) -> Result | None:
        """The response to an earlier request with this key."""
        try:
            value = await txn.get(once.key, table=REQUESTS_TABLE)
        except NoSuchTable:
            await self._client.create_table(REQUESTS_TABLE, if_not_exists=True)
            value = await txn.get(once.key, table=REQUESTS_TABLE)
        if value is None:
            return None
        stored = _stored.decode(value)
        if stored.fingerprint != once.fingerprint:
            raise KeyReused("another request had the same Idempotency-Key")
        return stored.result


async def _read(txn: AsyncTransaction, named: Sequence[rows.Condition | rows.Operation]) -> list[bytes | None]:
    """Read rows of any tables at the same time. Returns their values, in order."""
    keys: dict[str, list[bytes]] = {}
    for one in named:
        keys.setdefault(one.table, []).append(one.name())
    reads = [txn.mget(names, table=table) for table, names in keys.items()]
    found = [await reads[0]] if len(reads) == 1 else await asyncio.gather(*reads)
    by_table = dict(zip(keys, found, strict=True))
    return [by_table[one.table][one.name()] for one in named]


async def _execute(txn: AsyncTransaction, operation: rows.Operation) -> rows.Row:
    """Add the operation, and return its result. Its row was read before, so no request is sent."""
    table, key = operation.table, operation.name()
    match operation:
        case rows.Put():
            txn.put(key, operation.content(), table=table)
            return {"stored": True}
        case rows.Get():
            return rows.row_of(key, await txn.get(key, table=table))
        case rows.Delete():
            existed = await txn.get(key, table=table) is not None
            txn.delete(key, table=table)
            return {"deleted": existed}
        case rows.Increment():
            txn.increment(key, operation.by, table=table)
            return {"value": int(await txn.get(key, table=table) or b"0")}
