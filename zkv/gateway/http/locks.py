"""Locks for HTTP clients. The holder keeps the token, and renews the lock before it expires.

A token can be guessed. So the entry names the user of the holder, and no other user can renew or free the lock.
"""

from hashlib import blake2b
from typing import Final

from zkv.client.locks.aio import AsyncLock
from zkv.client.locks.blocking import lock_owner
from zkv.core.client.lock_rules import lost_lock
from zkv.errors import AccessDeniedError, InvalidRequest
from zkv.gateway.http import arguments as a
from zkv.gateway.http.call import Call
from zkv.gateway.http.error_responses import simple_problem
from zkv.gateway.http.idempotency_keys import once_of
from zkv.gateway.http.messages import Response, to_json

_TTL_S: Final = 10.0
_USER: Final = b" user="


async def acquire(call: Call, name: bytes) -> Response:
    """Take the named lock, or renew it if the URL has its `token`, and answer with the token.

    The response is 409 if another client still holds the lock after the time in the parameter `wait`.
    """
    ttl_s, wait_s = a.duration_s(call.query.get("ttl"), "ttl"), a.duration_s(call.query.get("wait"), "wait")
    lock = await _lock(call, name, _TTL_S if ttl_s is None else ttl_s)
    if lock.token is not None:
        await lock.extend()
    elif not await _acquire(call, lock, wait_s or 0.0):
        return simple_problem(409, "another client holds the lock")
    return Response(200, to_json({"token": lock.token}))


async def release(call: Call, name: bytes) -> Response:
    """Release the named lock, whose `token` the URL must have, and answer with 204."""
    lock = await _lock(call, name, _TTL_S)
    if lock.token is None:
        raise InvalidRequest("the release of a lock needs its token", advice="add ?token=TOKEN to the URL")
    await lock.release()
    return Response(204)


async def _lock(call: Call, name: bytes, ttl_s: float) -> AsyncLock:
    """Return the lock that the request names, with the token from the URL if there is one.

    For a request with a login and a token, this reads the lock's row. It raises if the token is no longer valid, and
    AccessDeniedError if it belongs to another user. The token is the version of that row, so the owner in the row
    cannot change while the token stays valid.
    """
    table = call.query.get("table", "default")
    client = call.open(table)
    lock = client.lock(name, ttl_s=ttl_s, table=table)
    lock.token = a.number(call.query.get("token"), "token")
    if lock.token is not None and call.user:
        entry = await client.get_entry(name, table=table)
        if entry is None or entry.version != lock.token:
            raise lost_lock(name, entry.version if entry is not None else None)
        owner = entry.value if isinstance(entry.value, bytes) else b""  # no lock has a large value
        if _USER in owner and not owner.endswith(_USER + call.user.encode()):
            raise AccessDeniedError("another user holds the lock", advice="wait until it is free")
    return lock


async def _acquire(call: Call, lock: AsyncLock, wait_s: float) -> bool:
    """Take the lock, and return whether that succeeded within `wait_s`.

    With an Idempotency-Key, the lock's owner is a hash of the request. So a repeated request gets the same token,
    through any gateway.
    """
    once, user = once_of(call.request), _USER + call.user.encode() if call.user else b""
    if once is not None:
        digest = blake2b(once.fingerprint + once.key, digest_size=16)
        return await lock.acquire_as(b"http:" + digest.hexdigest().encode() + user, wait_s)
    return await (lock.acquire_as(lock_owner() + user, wait_s) if user else lock.acquire(wait_s=wait_s))
