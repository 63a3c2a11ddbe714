"""Several operations in one request: a batch, or a transaction."""

import asyncio
from collections import deque
from typing import Any, Final, Generic, TypeVar, assert_never

import msgspec

from zkv.budget import Charge
from zkv.core.client import operations as ops
from zkv.core.client.request import Request as ClientRequest
from zkv.core.client.transactions.transaction import require_transaction_size
from zkv.errors import InvalidRequest, TooLarge, ZkvError
from zkv.gateway.connections.incoming import Incoming
from zkv.gateway.http import arguments as a
from zkv.gateway.http import limits, rows
from zkv.gateway.http.call import Call
from zkv.gateway.http.messages import Response, to_json
from zkv.gateway.http.problems import members, status_of
from zkv.gateway.http.transactions import TransactionBody, once_of, open_tables, run
from zkv.limits import BATCH_OPERATIONS_MAX

T = TypeVar("T")
_DECODED_AT_ONCE_BYTES: Final = 1024 * 1024
_BODY_COPIES: Final = 3  # the text, its decoded values, and their bytes in the transaction
_OPERATION_BYTES: Final = 500  # the memory of an operation with its result, beside its key and value
_SKIPPED_BYTES: Final = 32  # and that of an object that is only counted


class BatchBody(msgspec.Struct, forbid_unknown_fields=True):
    """The body of a batch."""

    operations: list[rows.Operation]


class _Skipped(msgspec.Struct, gc=False):
    """Any JSON object."""


class _Lists(msgspec.Struct, Generic[T], forbid_unknown_fields=True):
    """A TransactionBody whose items are not decoded yet."""

    conditions: list[T] = msgspec.field(name="if", default_factory=list)
    then: list[T] = []
    otherwise: list[T] = msgspec.field(name="else", default_factory=list)


_skipped_body = a.decoder(_Lists[_Skipped])
_raw_body = a.decoder(_Lists[msgspec.Raw])
_condition = a.decoder(rows.Condition)
_operation: msgspec.json.Decoder[rows.Operation] = msgspec.json.Decoder(rows.Operation)
_batch_body = a.decoder(BatchBody)
_transaction_body = a.decoder(TransactionBody)


async def batch(call: Call) -> Response:
    """Execute operations, each on its own. The results have the same order, and each can be a problem."""
    if b"idempotency-key" in call.request.headers:
        raise InvalidRequest("a batch takes no Idempotency-Key", advice="use /v1/transactions")
    operations = a.from_json(call.request.body, _batch_body).operations
    client = open_tables(call, "batch", BATCH_OPERATIONS_MAX, operations)
    requests = [_request(operation) for operation in operations]  # before the first is sent: one can be invalid
    outcomes = deque(await asyncio.gather(*map(client.ask, requests), return_exceptions=True))
    parts, budget = [b'{"results":['], call.budget()
    for operation in operations:
        outcome = outcomes.popleft()  # so that the memory of a value is free once it is encoded
        refusal = budget.excess() if isinstance(outcome, ops.VersionedValue) else None
        parts += [b"," if len(parts) > 1 else b"", await rows.encoded(_result(operation, refusal or outcome), budget)]
    return Response(200, b"".join([*parts, b"]}\n"]))


async def transaction(call: Call) -> Response:
    """Execute operations that all take effect, or none."""
    request, charge = call.request, Charge()
    try:
        if request.incoming is not None:
            request.body = await _received(request.incoming, charge)
        if len(request.body) > _DECODED_AT_ONCE_BYTES:
            body = await _decoded_in_slices(request.body, charge)
        else:
            body = a.from_json(request.body, _transaction_body)
        return Response(200, to_json(await run(call, body, once_of(request))))
    finally:
        charge.set(0)
        request.body = b""


async def _received(incoming: Incoming, charge: Charge) -> bytes:
    """The whole body. Raises TooLarge and Overloaded."""
    parts, size = list[bytes](), 0
    async for part in incoming.parts():
        size += len(part)
        if size > limits.TRANSACTION_BODY_BYTES_MAX:
            raise TooLarge(f"the body has more than {limits.TRANSACTION_BODY_BYTES_MAX} bytes")
        charge.require(_BODY_COPIES * size)
        parts.append(part)
    return b"".join(parts)


async def _decoded_in_slices(text: bytes, charge: Charge) -> TransactionBody:
    """Decode a large body while other clients are served. Raises InvalidRequest, TooLarge and Overloaded."""
    charge.require(_BODY_COPIES * len(text) + _SKIPPED_BYTES * text.count(b"{"))
    counts = [*map(len, msgspec.structs.astuple(a.from_json(text, _skipped_body)))]
    require_transaction_size(max(counts), 0)
    await asyncio.sleep(0)
    raw = a.from_json(text, _raw_body)
    charge.require(_BODY_COPIES * len(text) + _OPERATION_BYTES * sum(counts))
    return TransactionBody(
        await _decoded(raw.conditions, _condition),
        await _decoded(raw.then, _operation),
        await _decoded(raw.otherwise, _operation),
    )


async def _decoded(items: list[msgspec.Raw], decoder: msgspec.json.Decoder[T]) -> list[T]:
    found, size = list[T](), 0
    for item in items:
        found.append(a.from_json(bytes(item), decoder))
        size += len(item) + _OPERATION_BYTES
        if size > _DECODED_AT_ONCE_BYTES:
            size = 0
            await asyncio.sleep(0)
    return found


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
