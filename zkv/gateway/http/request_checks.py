"""Checks each request before and after its handler: host, origin, login, parameters, conditions and rights."""

from collections.abc import AsyncGenerator, Coroutine, Mapping, Sequence
from contextlib import aclosing
from functools import partial
from types import MappingProxyType
from typing import Final

from zkv.client.aio import AsyncClient
from zkv.core.protocol.addresses import is_loopback
from zkv.errors import InvalidRequest, TooLarge, ZkvError
from zkv.gateway.access.access import Access
from zkv.gateway.access.logins import Login
from zkv.gateway.http import conditional_headers, limits
from zkv.gateway.http.call import Call, Failure, Shared
from zkv.gateway.http.connection import Answer, Handler, Pending
from zkv.gateway.http.credentials import Credentials
from zkv.gateway.http.error_responses import members, status_of
from zkv.gateway.http.host_and_origin_checks import require_known_host, require_own_page
from zkv.gateway.http.messages import EVENTS, Request, Response, to_json
from zkv.gateway.http.reply_budget import SharedBudget
from zkv.gateway.http.router import Router
from zkv.gateway.http.routes import Needs, Route
from zkv.gateway.service import Listener

_NO_QUERY: Final[Mapping[str, str]] = MappingProxyType({})


class _Peer:
    """The state of one connection's checks. `host` is the last Host header that was accepted."""

    __slots__ = ("credentials", "host", "is_loopback", "router")

    def __init__(self, router: Router, listener: Listener, access: Access) -> None:
        self.router = router
        self.is_loopback = is_loopback(str(listener))
        self.credentials = Credentials(access)
        self.host: bytes | None = None


class Guard:
    """Stands between the connections of a service and its handlers, and checks each request.

    The gateway's client has all rights, so handlers get it only through a `Call`. `failure` makes the response for an
    error.
    """

    def __init__(self, client: AsyncClient, access: Access, failure: Failure) -> None:
        self._access = access
        self._shared = Shared(client, access, failure, SharedBudget())

    def handler(self, router: Router, listener: Listener) -> Handler:
        """The function that answers the requests of a new connection."""
        return partial(self._answer, _Peer(router, listener, self._access))

    def _answer(self, peer: _Peer, request: Request) -> Answer:
        access, headers = self._access, request.headers
        host = headers.get(b"host")
        if host != peer.host and host is not None and (peer.is_loopback or not access.requires_login):
            require_known_host(host, access.options.allowed_hosts)
            peer.host = host
        require_own_page(request)
        found = peer.router.find(request)
        if isinstance(found, Response):
            return found
        route, variables = found
        login = None
        if access.has_users:
            access.require_rules()
            is_anonymous = access.options.serves_anonymous and b"authorization" not in headers
            if route.right is not Needs.NO_LOGIN and not is_anonymous:
                login = peer.credentials.known(request)
                if login is None or login.user in access.connections.load.lines:
                    return self._after_waits(peer.credentials, route, request, variables, login)
        return self._call(route, request, variables, login)

    async def _after_waits(
        self, credentials: Credentials, route: Route, request: Request, variables: Sequence[bytes], login: Login | None
    ) -> Response:
        """Call the handler after the check of the password, unless `login` is known, and after the rate limit."""
        login = login or await credentials.check(request)
        if (line := self._access.connections.load.lines.get(login.user)) is not None:
            request.delayed_s = await line.wait(1)
        answer = self._call(route, request, variables, login)
        if isinstance(answer, Response):
            return answer
        if not isinstance(answer, Pending):
            return await answer
        try:
            response = answer.convert(await answer.future)
        except ZkvError as error:
            if answer.failure is None:
                raise
            return answer.failure(error)
        return response if isinstance(response, Response) else await response

    def _call(self, route: Route, request: Request, variables: Sequence[bytes], login: Login | None) -> Answer:
        request.user = login.user if login is not None else ""
        call = Call(
            self._shared, route, request, login, _query(request, route) if b"?" in request.target else _NO_QUERY
        )
        if login is not None:
            call.confirm()
        if not conditional_headers.HEADERS.isdisjoint(request.headers):
            conditional_headers.require_usable(request, has_versions=route.has_versions)
        if request.incoming is not None and not route.takes_incoming:
            raise TooLarge(f"the body has more than {limits.BODY_BYTES_MAX} bytes, the maximum of this route")
        answer: Answer = route.handler(call, *variables)
        return answer if isinstance(answer, tuple) else finished(call, answer)  # Response and Pending are tuples


def _query(request: Request, route: Route) -> Mapping[str, str]:
    query = request.query()
    unknown = sorted(query.keys() - {*route.query})
    if unknown:
        known = ", ".join(route.query) or "none"
        raise InvalidRequest(f"there is no parameter {unknown[0]!a} here; there are: {known}")
    return query


async def finished(call: Call, handler: Coroutine[object, object, Response]) -> Response:
    """Await a handler and finish its call. For a GET, check the rights again, since they may have ended meanwhile.

    Other methods are not checked again: a write has taken effect, and its response must say so.
    """
    try:
        response = await handler
        if call.route.method == "GET":
            call.confirm()
    except BaseException:
        call.finish()
        raise
    if response.stream is None:
        call.finish()
        return response
    return response._replace(stream=_while_permitted(call, response.stream, response))


async def _while_permitted(call: Call, parts: AsyncGenerator[bytes], response: Response) -> AsyncGenerator[bytes]:
    """Yield the parts of a streamed response, until the user loses the right to it. A last part then says why.

    The stream of a value has a fixed length and no room for such a part, so it raises the error instead.
    """
    try:
        async with aclosing(parts):
            async for part in parts:
                call.confirm()
                yield part
    except ZkvError as error:
        if response.length is not None:
            raise
        last = to_json({"complete": False, "problem": members(error, status_of(error))})
        yield b"event: problem\ndata: %b\n" % last if response.content_type == EVENTS else last
    finally:
        call.finish()
