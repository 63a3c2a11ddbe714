"""Makes a request with an `Idempotency-Key` take effect once.

`transactions` stores the response in the commit of the request's writes. This module recognizes a repetition and finds
that response, and refuses a different request with the same header.
"""

import asyncio
from hashlib import blake2b
from typing import Any, Final, NamedTuple

import msgspec

from zkv.client.aio import AsyncClient
from zkv.client.transactions.aio import AsyncTransaction
from zkv.client.transactions.plain_writes import outside_transaction
from zkv.errors import InvalidRequest, NoSuchTable
from zkv.gateway.http import limits
from zkv.gateway.http.call import Call
from zkv.gateway.http.conditional_headers import TAG_HEADERS
from zkv.gateway.http.error_responses import KeyReused
from zkv.gateway.http.messages import Request

REQUESTS_TABLE: Final = "http-requests"  # by Idempotency-Key
_HASHED_BYTES: Final = 1024 * 1024  # this much of a large body is hashed before other clients are served


class Result(msgspec.Struct):
    """The response. `succeeded`: whether the conditions held. `results` are those of the executed operations."""

    succeeded: bool
    results: list[Any]  # rows, or their JSON


class Stored(msgspec.Struct):
    """The stored response to a request with an Idempotency-Key, and the fingerprint of that request.

    `user` is "" if the request had no login, or if the row names no user. Any user can then repeat the request.
    """

    fingerprint: bytes
    result: Result
    user: str = ""


class Once(NamedTuple):
    """The Idempotency-Key of a request, with a fingerprint by which a repetition is told from another request."""

    key: bytes
    fingerprint: bytes


_stored = msgspec.msgpack.Decoder(Stored)


def once_of(request: Request, body: bytes | bytearray | None = None) -> Once | None:
    """Return the request's `Once`, or None without an Idempotency-Key. Raises InvalidRequest.

    If `body` is given, it is hashed in place of `request.body`.
    """
    if (key := _key_of(request)) is None:
        return None
    digest = _digest_of_head(request)
    digest.update(request.body if body is None else body)
    return Once(key, digest.digest())


async def once_of_large(request: Request, body: bytes | bytearray) -> Once | None:
    """Do the same as `once_of`, but hash the body in chunks, between which other clients are served."""
    if (key := _key_of(request)) is None:
        return None
    digest = _digest_of_head(request)
    for start in range(0, len(body), _HASHED_BYTES):
        digest.update(body[start : start + _HASHED_BYTES])
        await asyncio.sleep(0)
    return Once(key, digest.digest())


def _key_of(request: Request) -> bytes | None:
    key = request.headers.get(b"idempotency-key")
    if key is not None and not 0 < len(key) <= limits.IDEMPOTENCY_KEY_BYTES_MAX:
        raise InvalidRequest(f"an Idempotency-Key has 1 to {limits.IDEMPOTENCY_KEY_BYTES_MAX} characters")
    return key


def _digest_of_head(request: Request) -> blake2b:
    headers = request.headers
    tags = [b"%b: %b" % (name, headers[name]) for name in sorted(TAG_HEADERS) if name in headers]
    return blake2b(b" ".join([request.target, *tags]) + b"\n", digest_size=16)


async def earlier_response(call: Call, client: AsyncClient, txn: AsyncTransaction, once: Once) -> Result | bytes:
    """Return the stored response to this user's earlier request, or else the row key for storing a new response.

    Raises KeyReused if the earlier request was a different one. The table of responses is created if it is missing.

    The first user of an Idempotency-Key gets the row of that name. Each further
    user gets a separate row. Its key contains a line end, so it differs from every Idempotency-Key.
    """
    user = call.user
    keys = [once.key, b"%b\n%b" % (once.key, user.encode())][: 2 if call.has_users else 1]
    try:
        values = await txn.mget(keys, table=REQUESTS_TABLE)
    except NoSuchTable:
        with outside_transaction():
            await client.create_table(REQUESTS_TABLE, if_not_exists=True)
        values = await txn.mget(keys, table=REQUESTS_TABLE)
    for stored in filter(None, map(_decoded, reversed(values.values()))):
        if stored.user not in (user, ""):
            continue
        if stored.fingerprint != once.fingerprint:
            raise KeyReused("another request had the same Idempotency-Key")
        return stored.result
    return keys[0] if values[once.key] is None else keys[-1]


def _decoded(value: bytes | None) -> Stored | None:
    """Decode a stored response. Returns None if there is no row, or if another program has written it."""
    try:
        return _stored.decode(value) if isinstance(value, bytes) else None
    except msgspec.DecodeError, ValueError, RecursionError:
        return None
