"""Several operations in one request: a batch, or a transaction."""

import asyncio
from collections import Counter, defaultdict, deque
from typing import Any, Final, assert_never

import msgspec

from zkv.budget import Charge
from zkv.client.aio import AsyncClient
from zkv.core.client import operations as ops
from zkv.core.client.request import KeyRequest
from zkv.core.client.retry_policy import is_temporary, not_sent
from zkv.errors import InvalidRequest, OutOfDiskSpace, ZkvError
from zkv.gateway.http import arguments as a
from zkv.gateway.http import large_bodies, rows
from zkv.gateway.http.call import Call
from zkv.gateway.http.caller_client import READ_KEYS_MAX
from zkv.gateway.http.error_responses import members, status_of
from zkv.gateway.http.idempotency_keys import once_of, once_of_large
from zkv.gateway.http.messages import Response, to_json
from zkv.gateway.http.reply_budget import Budget
from zkv.gateway.http.transactions import TransactionBody, open_tables, run
from zkv.limits import BATCH_BYTES_MAX, BATCH_OPERATIONS_MAX

_SMALL_ROW_BYTES: Final = BATCH_BYTES_MAX // BATCH_OPERATIONS_MAX  # a round of such puts fits one request
_ENCODED_BYTES: Final = 1024  # results are encoded, and counted in the budget, together up to this size
_RESULT_NAMES: Final = {rows.Put: "version", rows.Delete: "deleted", rows.Increment: "value"}


class BatchBody(msgspec.Struct, forbid_unknown_fields=True):
    """The JSON body of a batch request: a list of get, put, delete and increment operations."""

    operations: list[rows.Operation]


_batch_body = a.decoder(BatchBody)
_transaction_body = a.decoder(TransactionBody)


async def batch(call: Call) -> Response:
    """Execute operations, each on its own. The results are in their order, and a failed one has its error there."""
    if b"idempotency-key" in call.request.headers:
        raise InvalidRequest("a batch takes no Idempotency-Key", advice="use /v1/transactions")
    operations = a.from_json(call.request.body, _batch_body).operations
    client, charge = open_tables(call, operations), Charge()
    rounds = _rounds(operations)
    try:
        if len(rounds) > 1:
            charge.require(large_bodies.ITEM_BYTES * len(operations))
        for some in rounds[1:]:  # validate all operations before the first round is sent
            for operation in some:
                _check(operation)
            await asyncio.sleep(0)
        running = _Batch(client, call.budget())
        parts = [await running.results(some) for some in rounds]
        return Response(200, b'{"results":[%b]}\n' % b",".join(parts))
    finally:
        charge.set(0)


def _rounds(operations: list[rows.Operation]) -> list[list[rows.Operation]]:
    """Divide a batch, so that a row occurs several times in a round only with reads, or only with increments.

    Requests in flight keep no order: a read passes a write, and a write passes a large or a repeated one.
    """
    rounds: list[list[rows.Operation]] = []
    uses: dict[tuple[str, bytes], type] = {}  # the operation of the last round on each row
    for one in operations:
        row, use = (one.table, one.name()), type(one)
        must_wait = row in uses and (uses[row] is not use or use not in (rows.Get, rows.Increment))
        if not rounds or len(rounds[-1]) == BATCH_OPERATIONS_MAX or must_wait:
            rounds.append([])
            uses.clear()
        uses[row] = use
        rounds[-1].append(one)
    return rounds


class _Batch:
    """Sends one round of operations at a time. After a fault of the cluster, further rounds are not sent."""

    def __init__(self, client: AsyncClient, budget: Budget) -> None:
        self._client = client
        self._budget = budget
        self._unsent: ZkvError | None = None  # after a fault, the error for all operations of further rounds

    async def results(self, operations: list[rows.Operation]) -> bytes:
        """Execute one part of a batch, and return the JSON of its results, joined by commas and without brackets."""
        outcomes, budget, parts = await self._outcomes(operations), self._budget, []
        while outcomes:
            some, size, refusal = [], 0, budget.excess()
            while outcomes and size < _ENCODED_BYTES:
                operation, key, outcome = outcomes.popleft()  # so that the memory of a value is free once it is encoded
                if isinstance(outcome, ops.Receipt) and outcome.result is not None:
                    size += len(outcome.result) if isinstance(outcome.result, bytes) else 0
                    outcome = refusal or outcome
                size += len(key)
                some.append(_result(operation, key, outcome))
            parts.append(await rows.encoded_together(some, size, budget))
        return b",".join(parts)

    async def _outcomes(self, operations: list[rows.Operation]) -> deque[tuple[rows.Operation, bytes, object]]:
        keys = [ops.key_bytes(one.name()) for one in operations]
        refusal = self._budget.excess()  # if the reply is too large, reads fail but writes are still sent
        outcomes: list[object] = [self._unsent or refusal] * len(operations)
        places = [at for at, one in enumerate(operations) if refusal is None or type(one) is not rows.Get]
        requests = [] if self._unsent is not None else _requests(operations, keys, places)
        if not requests:
            await asyncio.sleep(0)
        replies = await asyncio.gather(*[self._client.ask(one) for one, _ in requests], return_exceptions=True)
        for (request, served), reply in zip(requests, replies, strict=True):
            by_key = {} if request.single else reply if isinstance(reply, dict) else getattr(reply, "results", {})
            for at in served:
                outcomes[at] = by_key.get(keys[at], reply)
        failures = [one for one in outcomes if isinstance(one, ZkvError) and one is not refusal]
        if faults := [one for one in failures if is_temporary(one) and not isinstance(one, OutOfDiskSpace)]:
            self._unsent = self._unsent or not_sent(faults[0])
        return deque(zip(operations, keys, outcomes, strict=True))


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


def _requests(
    operations: list[rows.Operation], keys: list[bytes], places: list[int]
) -> list[tuple[KeyRequest[Any], list[int]]]:
    """Return the requests for the operations at these places, each with the places that it serves.

    The reads of a table share requests, and so do its small puts. The operations on a key that occurs several times
    have a request each. Raises InvalidRequest or TooLarge.
    """
    requests: list[tuple[KeyRequest[Any], list[int]]] = []
    reads: defaultdict[str, list[int]] = defaultdict(list)
    puts: defaultdict[str, dict[int, bytes]] = defaultdict(dict)
    uses = Counter(keys)
    for at in places:
        one, key = operations[at], keys[at]
        if uses[key] == 1 and type(one) is rows.Get:
            reads[one.table].append(at)
        elif uses[key] == 1 and type(one) is rows.Put and len(key) + len(value := one.content()) <= _SMALL_ROW_BYTES:
            puts[one.table][at] = value
        else:
            requests.append((_request(one), [at]))
    for table, wanted in reads.items():
        for first in range(0, len(wanted), READ_KEYS_MAX):
            some = wanted[first : first + READ_KEYS_MAX]
            requests.append((ops.with_receipts(ops.mget([keys[at] for at in some], table=table)), some))
    for table, values in puts.items():
        requests.append((ops.divisible_puts({keys[at]: value for at, value in values.items()}, table=table), [*values]))
    return sorted(requests, key=lambda request: request[1][0])


def _request(operation: rows.Operation) -> KeyRequest[Any]:
    table, key = operation.table, operation.name()
    match operation:
        case rows.Get():
            return ops.with_receipt(ops.get(key, table=table))
        case rows.Put():
            return ops.put(key, operation.content(), table=table)
        case rows.Delete():
            return ops.delete(key, table=table)
        case rows.Increment():
            return ops.increment(key, operation.by, table=table)
        case _:
            assert_never(operation)


def _check(operation: rows.Operation) -> None:
    """Raise the error that `_request` would raise."""
    if type(operation) is rows.Put:
        ops.key_bytes(operation.name())
        ops.check_value_size(len(operation.content()))
    else:
        _request(operation)


def _result(operation: rows.Operation, key: bytes, outcome: object) -> rows.Row:
    if isinstance(outcome, ops.Receipt):
        return rows.row_of(key, outcome.result, outcome.version)
    if isinstance(outcome, ZkvError):
        return {"problem": members(outcome, status_of(outcome))}
    if isinstance(outcome, BaseException):
        raise outcome
    return {_RESULT_NAMES[type(operation)]: outcome}
