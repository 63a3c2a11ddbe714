"""Locks for HTTP clients. The holder keeps the token, and renews the lock before it expires."""

from hashlib import blake2b

from zkv.client.aio import AsyncClient
from zkv.client.async_locks import AsyncLock
from zkv.errors import InvalidRequest
from zkv.gateway.http import arguments as a
from zkv.gateway.http.messages import Request, Response, to_json
from zkv.gateway.http.problems import simple_problem
from zkv.gateway.http.transactions import Once, once_of

_TTL_S = 10.0


class Locks:
    """The handlers of `/v1/locks/{name}`."""

    def __init__(self, client: AsyncClient) -> None:
        self._client = client

    async def acquire(self, request: Request, name: bytes) -> Response:
        """Take the lock, or renew it with its token."""
        query = a.parameters(request, "ttl", "wait", "token", "table")
        ttl_s = a.duration_s(query.get("ttl"), "ttl")
        lock = self._lock(query, name, ttl_s=_TTL_S if ttl_s is None else ttl_s)
        if lock.token is not None:
            await lock.extend()
        elif not await _acquire(lock, once_of(request), a.duration_s(query.get("wait"), "wait") or 0.0):
            return simple_problem(409, "another client holds the lock")
        return Response(200, to_json({"token": lock.token}))

    async def release(self, request: Request, name: bytes) -> Response:
        """Free the lock."""
        lock = self._lock(a.parameters(request, "token", "table"), name, ttl_s=_TTL_S)
        if lock.token is None:
            raise InvalidRequest("the release of a lock needs its token", advice="add ?token=TOKEN to the URL")
        await lock.release()
        return Response(204)

    def _lock(self, query: dict[str, str], name: bytes, *, ttl_s: float) -> AsyncLock:
        lock = self._client.lock(name, ttl_s=ttl_s, table=query.get("table", "default"))
        lock.token = a.number(query.get("token"), "token")
        return lock


async def _acquire(lock: AsyncLock, once: Once | None, wait_s: float) -> bool:
    """With an Idempotency-Key, the entry names the request. So its repetition gets the token through any gateway."""
    if once is None:
        return await lock.acquire(wait_s=wait_s)
    digest = blake2b(once.fingerprint + once.key, digest_size=16)
    return await lock.acquire_as(b"http:" + digest.hexdigest().encode(), wait_s)
