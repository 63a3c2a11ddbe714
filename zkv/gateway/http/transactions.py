"""Transactions of HTTP clients, `{"if": [...], "then": [...], "else": [...]}`.

All rows are read first and become conditions of the commit. So the whole response is known before the commit. With an
`Idempotency-Key`, the same commit stores it with its TTL, and a repeated request gets the stored one.
"""

import asyncio
from collections.abc import Sequence
from itertools import chain
from typing import Final

import msgspec

from zkv.client.aio import AsyncClient
from zkv.client.transactions.aio import AsyncTransaction, transact
from zkv.core.access.rules import Right
from zkv.core.client.transactions.size_limit import require_transaction_size
from zkv.core.client.transactions.transaction import parts_s
from zkv.core.shard.large_values.messages import LargeValue
from zkv.errors import ConditionFailed, InvalidRequest, TooLarge
from zkv.gateway.http import limits, rows
from zkv.gateway.http.call import Call
from zkv.gateway.http.caller_client import uses_in
from zkv.gateway.http.error_responses import KeyReused
from zkv.gateway.http.idempotency_keys import REQUESTS_TABLE, Once, Result, Stored, earlier_response
from zkv.limits import BATCH_OPERATIONS_MAX, VALUE_BYTES_MAX

# An operation counts as the encoding of this many bytes, because it applies earlier writes again.
_OPERATION_BYTES: Final = 16 * 1024


class TransactionBody(msgspec.Struct, forbid_unknown_fields=True):
    """If all conditions hold, `then` is executed, or else `otherwise`."""

    conditions: list[rows.Condition] = msgspec.field(name="if", default_factory=list)
    then: list[rows.Operation] = []
    otherwise: list[rows.Operation] = msgspec.field(name="else", default_factory=list)


class PutWithTtl(rows.Put):
    """The PUT of one row, as an operation. No body of a request is decoded to it."""

    ttl_s: float | None = None


def open_tables(call: Call, *lists: Sequence[rows.Operation | rows.Condition]) -> AsyncClient:
    """Open the tables of these operations and conditions, for reading or writing, and return their client.

    Raises AccessDeniedError if the user lacks one of the rights.
    """
    reads = (rows.Get, rows.Condition)
    read = {one.table: None for one in chain(*lists) if type(one) in reads}
    return call.open_all(uses_in(read, {one.table: None for one in chain(*lists) if type(one) not in reads}))


async def run(call: Call, body: TransactionBody, once: Once | None, body_bytes: int = 0) -> Result:
    """Execute the transaction, and repeat it after a conflict. Raises Conflict after the timeout.

    With `once`, the commit also stores the result, and a repeated request gets that result without running again. A
    large `body_bytes` extends the timeout.
    """
    parts: tuple[Sequence[rows.Operation | rows.Condition], ...] = (body.conditions, body.then, body.otherwise)
    require_transaction_size(max(map(len, parts)), 0)
    client = open_tables(call, *parts)
    timeout_s = limits.TRANSACTION_S_MAX + parts_s(sum([len(some) for some in parts]), body_bytes)
    if once is not None and not any(call.may(Right.WRITE, table) for table in {one.table for one in chain(*parts)}):
        once = None  # the request changes nothing, and a reader must not fill the table of responses
    if once is not None:
        call.open_own(REQUESTS_TABLE)
    attempts = _Attempts(call, client, body, once)
    try:
        return await transact(client.ask, lambda txn: attempts.run(txn, limits.IDEMPOTENCY_KEY_S_MAX), timeout_s)
    except InvalidRequest as error:
        if once is None or isinstance(error, KeyReused) or error.effect != "none":
            raise
    # During an upgrade, the shard of the response may refuse more TTLs. Any other cause gives the same error again.
    return await transact(client.ask, lambda txn: attempts.run(txn, None), timeout_s)


class _Attempts:
    """Runs one attempt of a transaction at a time: tests its conditions, and adds its operations to `txn`."""

    def __init__(self, call: Call, client: AsyncClient, body: TransactionBody, once: Once | None) -> None:
        self._call = call
        self._client = client
        self._body = body
        self._once = once
        self._budget = call.budget()

    async def run(self, txn: AsyncTransaction, kept_s: float | None) -> Result:
        body, once = self._body, self._once
        place = await earlier_response(self._call, self._client, txn, once) if once is not None else b""
        if isinstance(place, Result):
            txn.cancel()
            return place
        values, succeeded = await _read(txn, body.conditions), True
        for number, (one, value) in enumerate(zip(body.conditions, values, strict=True), 1):
            if number % BATCH_OPERATIONS_MAX == 0:
                await asyncio.sleep(0)
            succeeded = succeeded and one.holds(txn.version_read(one.name(), table=one.table), value)
        operations = body.then if succeeded else body.otherwise
        await _read(txn, [one for one in operations if not isinstance(one, rows.Put)])
        result = Result(succeeded, [])
        self._budget.release()
        for operation in operations:
            await self._budget.before_work(_OPERATION_BYTES)
            row = await _execute(txn, operation)
            data = await rows.encoded(row, self._budget)
            result.results.append(msgspec.Raw(data) if once is None else row)  # a stored response is not JSON
            if error := self._budget.excess():
                raise error
        if once is not None:
            stored = msgspec.msgpack.encode(Stored(once.fingerprint, result, self._call.user))
            if len(stored) > VALUE_BYTES_MAX:
                raise TooLarge(f"with an Idempotency-Key, the response has at most {VALUE_BYTES_MAX} bytes")
            txn.put(place, stored, table=REQUESTS_TABLE, ttl_s=kept_s)
        return result


async def _read(txn: AsyncTransaction, named: Sequence[rows.Condition | rows.Operation]) -> list[bytes | None]:
    """Read rows of any tables, many at the same time. Returns their values, in order."""
    values: list[bytes | None] = []
    for start in range(0, len(named), BATCH_OPERATIONS_MAX):
        if start:
            await asyncio.sleep(0)  # rows that were read before need no request
        values += await _read_together(txn, named[start : start + BATCH_OPERATIONS_MAX])
    return values


async def _read_together(txn: AsyncTransaction, named: Sequence[rows.Condition | rows.Operation]) -> list[bytes | None]:
    keys: dict[str, list[bytes]] = {}
    for one in named:
        keys.setdefault(one.table, []).append(one.name())
    reads = [txn.mget(names, table=table) for table, names in keys.items()]
    found = [await reads[0]] if len(reads) == 1 else await asyncio.gather(*reads)
    by_table = dict(zip(keys, found, strict=True))
    return [by_table[one.table][one.name()] for one in named]


async def _execute(txn: AsyncTransaction, operation: rows.Operation) -> rows.Row:
    """Add one operation to the transaction, and return its JSON result.

    It sends no request, because the rows that it reads were read before. An increment of a value that is no integer
    raises ConditionFailed.
    """
    table, key = operation.table, operation.name()
    match operation:
        case rows.Put():
            ttl_s = operation.ttl_s if isinstance(operation, PutWithTtl) else None
            txn.put(key, operation.content(), table=table, ttl_s=ttl_s)
            return {"stored": True}
        case rows.Get():
            return rows.row_of(key, await txn.get(key, table=table))
        case rows.Delete():
            existed = await txn.get(key, table=table) is not None
            txn.delete(key, table=table)
            return {"deleted": existed}
        case rows.Increment():
            if isinstance(await txn.get(key, table=table), LargeValue):
                raise ConditionFailed("the value is no integer", version=txn.version_read(key, table=table))
            txn.increment(key, operation.by, table=table)
            return {"value": int(await txn.get(key, table=table) or b"0")}
