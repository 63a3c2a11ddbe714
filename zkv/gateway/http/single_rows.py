"""One entry of a table: GET, PUT, DELETE, and increments. The ETag of an entry is its version."""

import asyncio
from collections.abc import AsyncGenerator, Callable
from contextlib import suppress
from functools import partial
from typing import Any, Final, cast

import msgspec

from zkv.budget import Charge
from zkv.client.aio import AsyncClient
from zkv.client.runners import run_async
from zkv.core.client import operations as ops
from zkv.core.client.large_values.reads import read_range
from zkv.core.client.large_values.uploads import Upload
from zkv.core.client.operations import VersionedValue
from zkv.core.client.request import KeyRequest
from zkv.core.shard.large_values.messages import LargeValue, StoredValue
from zkv.errors import ConditionFailed, InvalidRequest, TooLarge, Unavailable, ValueReplaced, ZkvError
from zkv.gateway.connections.incoming_values import Incoming, discard_later, transfer_charge, upload_parts
from zkv.gateway.http import arguments as a
from zkv.gateway.http import limits
from zkv.gateway.http.call import Call
from zkv.gateway.http.conditional_headers import ANY, TAG_HEADERS, UNCONDITIONAL, Conditions, conditions_of, unmet
from zkv.gateway.http.connection import Answer, Later
from zkv.gateway.http.error_responses import problem, simple_problem
from zkv.gateway.http.idempotency_keys import Once, once_of
from zkv.gateway.http.messages import JSON, Response, to_json
from zkv.gateway.http.request_checks import finished
from zkv.gateway.http.router import table_name
from zkv.gateway.http.rows import Condition, Delete, Increment, Operation, row_of
from zkv.gateway.http.transactions import PutWithTtl, TransactionBody, run
from zkv.limits import VALUE_BYTES_MAX

Show = Callable[[VersionedValue | None], Response]

_NOT_PLAIN: Final = TAG_HEADERS | {b"accept", b"prefer"}
_READS_MAX: Final = 8
_TEXT: Final = "text/plain; charset=utf-8"
_BINARY: Final = "application/octet-stream"


class IncrementBody(msgspec.Struct, forbid_unknown_fields=True):
    """The JSON body of an increment request. `by` is the amount to add."""

    by: int = 1


_increment_body = a.decoder(IncrementBody)


def get(call: Call, table: bytes, key: bytes) -> Answer:
    """Answer a GET of one key with its value, as raw bytes or as JSON, or with 404 if there is none.

    It honours If-Match and If-None-Match. With `Prefer: wait`, it can first wait for a change.
    """
    request, name = call.request, table_name(table)
    read = ops.get_entry(key, table=name, r=call.query.get("r", "linearizable"))
    conditions, show = UNCONDITIONAL, cast(Show, _raw)
    if not _NOT_PLAIN.isdisjoint(request.headers):
        conditions, show = conditions_of(request), _as_json(key) if a.accepts(request, JSON) else _raw
        if wait_s := a.preferred_wait_s(request):
            return _get_later(call, name, key, conditions, wait_s, show)

    def found(entry: VersionedValue | None) -> Response | Later:
        if entry is not None and type(entry.value) is not bytes:
            return finished(call, _get_large(call, name, key, entry, conditions, show))
        return show(entry) if conditions is UNCONDITIONAL else _if_met(entry, conditions, show)

    return call.submit(read, found)


async def _get_large(
    call: Call, table: str, key: bytes, entry: VersionedValue | None, conditions: Conditions, show: Show
) -> Response:
    """Make the response for an entry that may have a large value, which is then loaded or streamed.

    If the value is replaced while it is being loaded, the entry is read again.
    """
    client, budget = call.open(table), call.budget()
    for _ in range(_READS_MAX):
        value: object = entry and entry.value
        if entry is None or not isinstance(value, LargeValue) or not conditions.hold(entry.version):
            return _if_met(entry, conditions, show)
        budget.release()
        budget.add(value.size)
        is_long = value.size > limits.LOADED_VALUE_BYTES or call.request.method == "HEAD"
        if show is _raw and (is_long or budget.excess()):
            budget.release()
            pieces = _pieces(client, table, key, value, transfer_charge())
            return Response(200, b"", _BINARY, _headers(entry.version), pieces, length=value.size)
        if error := budget.excess():
            raise error
        with suppress(ValueReplaced):
            content = await run_async(client.ask, read_range(key, value, table=table))
            await budget.before_work(value.size)
            whole = entry._replace(value=content)
            whole.ttl_s = entry.ttl_s
            return show(whole)
        entry = await client.get_entry(key, table=table)
    raise Unavailable(f"the value was replaced {_READS_MAX} times while it was read", advice="try again")


async def _pieces(
    client: AsyncClient, table: str, key: bytes, value: LargeValue, charge: Charge
) -> AsyncGenerator[bytes]:
    try:
        for start in range(0, value.size, value.piece_bytes):
            yield await run_async(client.ask, read_range(key, value, start, start + value.piece_bytes, table=table))
    finally:
        charge.set(0)


async def _get_later(call: Call, table: str, key: bytes, conditions: Conditions, wait_s: float, show: Show) -> Response:
    """Answer a GET with `Prefer: wait`. It first waits for a change if the client already has the current version.

    Without If-None-Match, it waits only if there is no entry.
    """
    client = call.open(table)
    entry = await client.get_entry(key, table=table)
    version = entry.version if entry is not None else 0
    is_known = conditions.is_known(version) if conditions.none_match else entry is None
    if is_known and await client.wait(key, version=version, table=table, timeout_s=wait_s):
        entry = await client.get_entry(key, table=table)
    return await _get_large(call, table, key, entry, conditions, show)


def put(call: Call, table: bytes, key: bytes) -> Answer:
    """Store the request's body under the key, and answer with the new version.

    It honours If-Match, If-None-Match and the parameters `ttl` and `w`. A large body is uploaded while it arrives.
    With an Idempotency-Key, the response has no version, because it is stored by the commit that chooses the version.
    """
    request, query, name = call.request, call.query, table_name(table)
    ttl_s, w, conditions = a.duration_s(query.get("ttl"), "ttl"), query.get("w", "majority"), conditions_of(request)
    if b"idempotency-key" in request.headers:
        return _put_once(
            call, PutWithTtl(table=name, key_base64=key, value_base64=request.body, ttl_s=ttl_s), conditions
        )
    if request.incoming is not None:
        return _put_large(call, name, key, request.incoming, conditions)
    if conditions is UNCONDITIONAL:
        return call.submit(ops.put(key, request.body, table=name, w=w, ttl_s=ttl_s), _stored)

    def over(version: int) -> KeyRequest[int]:
        return ops.put(key, request.body, table=name, if_version=version, w=w, ttl_s=ttl_s)

    show = _created if conditions.none_match == ANY else _stored
    if conditions.only_version is not None:
        return call.submit(over(conditions.only_version), show)
    return _write_if_met(call.open(name), name, key, conditions, over, show)


async def _put_once(call: Call, operation: PutWithTtl, conditions: Conditions) -> Response:
    request, advice = call.request, "leave the header out, and use If-Match"
    if request.incoming is not None or len(request.body) > VALUE_BYTES_MAX:
        raise TooLarge(f"with an Idempotency-Key, a value has at most {VALUE_BYTES_MAX} bytes", advice=advice)
    if call.query.get("w", "majority") != "majority":
        raise InvalidRequest("with an Idempotency-Key, `w` must be majority", advice=advice)
    await _commit_if_met(call, operation, conditions, once_of(request, b"PUT " + request.body))
    return Response(201 if conditions.none_match == ANY else 200, to_json({}))


async def _put_large(call: Call, table: str, key: bytes, incoming: Incoming, conditions: Conditions) -> Response:
    """Upload a large body while it arrives, store it under the key, and answer with the new version.

    Invalid options, a missing table and an unmet condition are refused before the body is read. The conditions are
    checked again for the final write.
    """
    client, w = call.open(table), call.query.get("w", "majority")
    write = partial(ops.put, key, table=table, w=w, ttl_s=a.duration_s(call.query.get("ttl"), "ttl"))
    write(b"")  # checks the options
    if not conditions.hold(version := await _version(client, table, key)):
        raise unmet(version)
    upload = Upload(key, table=table, w=w)
    value = await upload_parts(client.ask, upload, incoming.parts())
    show = _created if conditions.none_match == ANY else _stored
    try:
        if conditions is UNCONDITIONAL:
            return _stored(await client.ask(write(value)))
        return await _write_if_met(client, table, key, conditions, lambda seen: write(value, if_version=seen), show)
    except ZkvError as error:
        if error.effect == "none":
            discard_later(client.ask, upload)
        raise


def delete(call: Call, table: bytes, key: bytes) -> Answer:
    """Delete the key if If-Match and If-None-Match allow it. The response is 204, or 404 if there was no entry."""
    name, conditions = table_name(table), conditions_of(call.request)
    if b"idempotency-key" in call.request.headers:
        return _delete_once(call, Delete(table=name, key_base64=key), conditions)
    if conditions in (UNCONDITIONAL, Conditions(ANY)) or conditions.only_version:
        return call.submit(ops.delete(key, table=name, if_version=conditions.only_version), _deleted)

    def over(version: int) -> KeyRequest[bool] | None:
        return ops.delete(key, table=name, if_version=version) if version else None

    return _write_if_met(call.open(name), name, key, conditions, over, _deleted)


async def _delete_once(call: Call, operation: Delete, conditions: Conditions) -> Response:
    once = once_of(call.request, b"DELETE")
    result = await _commit_if_met(call, operation, conditions, once, or_missing=not conditions.only_version)
    return _deleted(result["deleted"])


async def _commit_if_met(
    call: Call, operation: Operation, conditions: Conditions, once: Once | None, *, or_missing: bool = False
) -> Any:
    """Run one operation as a transaction, and return its result. Unmet conditions raise ConditionFailed.

    With `or_missing`, a missing row meets all conditions.
    """
    table, key = operation.table, operation.name()
    check = _OfHeaders(table=table, key_base64=key, headers=conditions, or_missing=or_missing)
    result = await run(call, TransactionBody([] if conditions is UNCONDITIONAL else [check], [operation]), once)
    if not result.succeeded:
        raise unmet(await _version(call.open(table), table, key))
    return result.results[0]


async def _write_if_met[T](
    client: AsyncClient,
    table: str,
    key: bytes,
    conditions: Conditions,
    over: Callable[[int], KeyRequest[T] | None],
    show: Callable[[T], Response],
) -> Response:
    """Read the version, check the conditions, and write if that version is still current. Repeat after a conflict.

    `over` builds the write for a version, and `show` the response for its result. If the write needs an entry and there
    is none, `over` returns None and the response is 404. Unmet conditions raise ConditionFailed.
    """
    while True:
        version = await _version(client, table, key)
        write = over(version)
        if write is None:
            return missing()
        if not conditions.hold(version):
            raise unmet(version)
        try:
            return show(await client.ask(write))
        except ConditionFailed:
            await asyncio.sleep(0)  # another client was faster: look again


async def increment(call: Call, table: bytes, key: bytes) -> Response:
    """Add the body's `by`, or 1, to the decimal integer under the key, and answer with the new value.

    The response is 409 if the value is no integer. Conditional headers and an Idempotency-Key are honoured.
    """
    request, name = call.request, table_name(table)
    client = call.open(name)
    by = a.from_json(request.body or b"{}", _increment_body).by
    once, conditions = once_of(request), conditions_of(request)
    try:
        if once is None and conditions is UNCONDITIONAL:
            receipt = await client.receipt(ops.increment(key, by, table=name))
            return _versioned({"value": receipt.result, "version": receipt.version}, receipt.version)
        checks: list[Condition] = []
        if conditions is not UNCONDITIONAL:
            checks.append(_OfHeaders(table=name, key_base64=key, headers=conditions))
        result = await run(call, TransactionBody(checks, [Increment(table=name, key_base64=key, by=by)]), once)
    except ConditionFailed as error:  # the value is no integer: no header has asked for that
        return problem(error, 409)
    if not result.succeeded:
        raise unmet(await _version(client, name, key))
    return Response(200, to_json(result.results[0]))


class _OfHeaders(Condition, kw_only=True):
    """Lets If-Match and If-None-Match act as a condition of a transaction."""

    headers: Conditions
    or_missing: bool = False

    def holds(self, version: int, value: StoredValue | None) -> bool:
        del value
        return self.headers.hold(version) or (self.or_missing and not version)


async def _version(client: AsyncClient, table: str, key: bytes) -> int:
    entry = await client.get_entry(key, table=table)
    return entry.version if entry is not None else 0


def missing() -> Response:
    """Return the 404 response for a key that has no entry."""
    return simple_problem(404, "there is no row under this key")


def _if_met(entry: VersionedValue | None, conditions: Conditions, show: Show) -> Response:
    if entry is not None and not conditions.matches(entry.version):
        return problem(unmet(entry.version))
    if entry is not None and conditions.is_known(entry.version):
        return Response(304, headers={"ETag": f'"{entry.version}"'})
    return show(entry)


def _raw(entry: VersionedValue | None) -> Response:
    """Return the response whose body is the value, or 404 without an entry.

    Text is sent as `text/plain`, so a browser never runs it.
    """
    if entry is None:
        return missing()
    return Response(200, entry.value, _TEXT if _is_text(entry.value) else _BINARY, _headers(entry.version))


def _is_text(value: bytes) -> bool:
    """Whether the value is sent as text, because it is valid UTF-8.

    A large value never is: it may be streamed before all of it is read, and its type must not depend on that.
    """
    if len(value) > VALUE_BYTES_MAX:
        return False
    try:
        value.decode()
    except UnicodeDecodeError:
        return False
    return True


def _as_json(key: bytes) -> Show:
    def show(entry: VersionedValue | None) -> Response:
        if entry is None:
            return missing()
        row = row_of(key, entry.value, entry.version)
        if entry.ttl_s is not None:
            row["ttl_s"] = entry.ttl_s
        return Response(200, to_json(row), headers=_headers(entry.version))

    return show


def _headers(version: int) -> dict[str, str]:
    return {
        "ETag": f'"{version}"',
        "Cache-Control": "no-cache",  # caches ask again with If-None-Match
        "Vary": "Accept",
        "X-Content-Type-Options": "nosniff",
    }


def _versioned(body: dict[str, object], version: int, status: int = 200) -> Response:
    """Return a JSON response with the version as its ETag.

    Version 0 means that the write was acknowledged before its commit. Such a response has no ETag.
    """
    return Response(status, to_json(body), headers={"ETag": f'"{version}"'} if version else {})


def _stored(version: int) -> Response:
    return _versioned({"version": version}, version)


def _created(version: int) -> Response:
    return _versioned({"version": version}, version, 201)


def _deleted(existed: bool) -> Response:
    return Response(204) if existed else missing()
