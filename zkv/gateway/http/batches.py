"""Several operations in one request: a batch, or a transaction."""

import asyncio
from collections import deque
from typing import Any, assert_never

import msgspec

from zkv.budget import Charge
from zkv.client.aio import AsyncClient
from zkv.core.client import operations as ops
from zkv.core.client.request import Request as ClientRequest
from zkv.core.client.retry_policy import is_temporary, not_sent
from zkv.errors import InvalidRequest, OutOfDiskSpace, ZkvError
from zkv.gateway.http import arguments as a
from zkv.gateway.http import large_bodies, rows
from zkv.gateway.http.call import Call
from zkv.gateway.http.error_responses import members, status_of
from zkv.gateway.http.idempotency_keys import once_of, once_of_large
from zkv.gateway.http.messages import Response, to_json
from zkv.gateway.http.reply_budget import Budget
from zkv.gateway.http.transactions import TransactionBody, open_tables, run
from zkv.limits import BATCH_OPERATIONS_MAX


class BatchBody(msgspec.Struct, forbid_unknown_fields=True):
    """The JSON body of a batch request: a list of independent get, put, delete and increment operations."""

    operations: list[rows.Operation]


_batch_body = a.decoder(BatchBody)
_transaction_body = a.decoder(TransactionBody)


async def batch(call: Call) -> Response:
    """Execute independent operations. The results are in the same order, and a failed operation has its error there."""
    if b"idempotency-key" in call.request.headers:
        raise InvalidRequest("a batch takes no Idempotency-Key", advice="use /v1/transactions")
    operations = a.from_json(call.request.body, _batch_body).operations
    client, charge = open_tables(call, operations), Charge()
    rounds = [operations[at : at + BATCH_OPERATIONS_MAX] for at in range(0, len(operations), BATCH_OPERATIONS_MAX)]
    try:
        if len(rounds) > 1:
            charge.require(large_bodies.ITEM_BYTES * len(operations))
        for some in rounds[1:]:  # validate all operations before the first round is sent
            for operation in some:
                _request(operation)
            await asyncio.sleep(0)
        running = _Batch(client, call.budget())
        parts = [await running.results(some) for some in rounds]
        return Response(200, b'{"results":[%b]}\n' % b",".join(parts))
    finally:
        charge.set(0)


class _Batch:
    """Sends one round of operations at a time. After a fault of the cluster, further rounds are not sent."""

    def __init__(self, client: AsyncClient, budget: Budget) -> None:
        self._client = client
        self._budget = budget
        self._unsent: ZkvError | None = None  # after a fault, the error for all operations of further rounds

    async def results(self, operations: list[rows.Operation]) -> bytes:
        """Execute one part of a batch, and return the JSON of its results, joined by commas and without brackets."""
        outcomes, budget, parts = await self._outcomes(operations), self._budget, []
        for operation in operations:
            outcome = outcomes.popleft()  # so that the memory of a value is free once it is encoded
            refusal = budget.excess() if isinstance(outcome, ops.VersionedValue) else None
            parts.append(await rows.encoded(_result(operation, refusal or outcome), budget))
        return b",".join(parts)

    async def _outcomes(self, operations: list[rows.Operation]) -> deque[object]:
        if self._unsent is not None:
            await asyncio.sleep(0)
            return deque([self._unsent] * len(operations))
        refusal = self._budget.excess()  # if the reply is too large, reads fail but writes are still sent
        requests = [_request(one) for one in operations if refusal is None or type(one) is not rows.Get]
        if not requests:
            await asyncio.sleep(0)
        outcomes = await asyncio.gather(*map(self._client.ask, requests), return_exceptions=True)
        failures = [one for one in outcomes if isinstance(one, ZkvError)]
        if faults := [one for one in failures if is_temporary(one) and not isinstance(one, OutOfDiskSpace)]:
            self._unsent = not_sent(faults[0])
        sent = iter(outcomes)
        return deque([refusal if refusal and type(one) is rows.Get else next(sent) for one in operations])


async def transaction(call: Call) -> Response:
    """Answer a transaction request: atomically run `then` if all its conditions hold, and else `else`."""
    request, charge = call.request, Charge()
    try:
        text = request.body if request.incoming is None else await large_bodies.received(request.incoming, charge)
        if len(text) > large_bodies.CHUNK_BYTES:
            once, body = await once_of_large(request, text), await large_bodies.decoded(text, charge)
        else:
            once, body = once_of(request, text), a.from_json(bytes(text), _transaction_body)
        size, text, request.body = len(text), b"", b""
        charge.set(max(0, charge.size - size))
        return Response(200, to_json(await run(call, body, once, size)))
    finally:
        charge.set(0)
        request.body = b""


def _request(operation: rows.Operation) -> ClientRequest[Any]:
    table, key = operation.table, operation.name()
    match operation:
        case rows.Get():
            return ops.get_entry(key, table=table)
        case rows.Put():
            return ops.put(key, operation.content(), table=table)
        case rows.Delete():
            return ops.delete(key, table=table)
        case rows.Increment():
            return ops.increment(key, operation.by, table=table)
        case _:
            assert_never(operation)


def _result(operation: rows.Operation, outcome: object) -> rows.Row:
    if isinstance(outcome, ZkvError):
        return {"problem": members(outcome, status_of(outcome))}
    if isinstance(outcome, BaseException):
        raise outcome
    if isinstance(outcome, ops.VersionedValue) or outcome is None:
        value, version = (outcome.value, outcome.version) if outcome is not None else (None, 0)
        return rows.row_of(operation.name(), value, version)
    name = {rows.Put: "version", rows.Delete: "deleted", rows.Increment: "value"}[type(operation)]
    return {name: outcome}
