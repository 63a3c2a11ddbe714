"""One request as its handler sees it. The handler reaches the cluster only through the tables that it opens here."""

from collections.abc import Callable, Mapping, Sequence
from functools import partial
from typing import Final, NamedTuple

from zkv.client.aio import AsyncClient, cache_of
from zkv.core.access.rules import CLUSTER, Right
from zkv.core.client.cache.read_cache import MISS
from zkv.core.client.request import READ, KeyRequest
from zkv.core.formats.documents import DOCUMENTS
from zkv.errors import AccessDeniedError, ZkvError
from zkv.gateway.access.access import Access
from zkv.gateway.access.caller import Caller
from zkv.gateway.access.logins import Login
from zkv.gateway.http.caller_client import CallerClient, Use
from zkv.gateway.http.connection import Answer, Later, Pending
from zkv.gateway.http.error_responses import LoginRequired
from zkv.gateway.http.messages import Request, Response
from zkv.gateway.http.reply_budget import Budget, SharedBudget
from zkv.gateway.http.routes import Needs, Route

Failure = Callable[[ZkvError], Response]

_INCLUDED: Final[dict[Right | Needs | None, tuple[Right, ...]]] = {
    Right.READ: (Right.READ,),
    Right.WRITE: (Right.READ, Right.WRITE),
    Right.ADMIN: (Right.READ, Right.WRITE, Right.ADMIN),
}
_ON_CLUSTER: Final[dict[Right | Needs, Right]] = {Needs.READ_CLUSTER: Right.READ, Needs.MANAGE_CLUSTER: Right.ADMIN}


class Shared(NamedTuple):
    """What all calls of a service share. `failure` makes the response for an error."""

    client: AsyncClient
    access: Access
    failure: Failure
    budget: SharedBudget


class Call:
    """One request as its handler sees it, and the handler's only way to the cluster.

    The handler opens the tables that it needs, which checks the user's rights, and gets a client for them.

    Invariants:

    - A handler cannot open a table with a higher right than its route declares.
    - The client refuses requests for tables that were not opened.
    - After a wait, `confirm` checks the opened tables again if the rules have changed.

    `login` is None if the request has no login. `query` has the URL's parameters, all of which the route declares.
    """

    __slots__ = ("_budgets", "_client", "_opened", "_own", "_rules", "_shared", "login", "query", "request", "route")

    def __init__(
        self, shared: Shared, route: Route, request: Request, login: Login | None, query: Mapping[str, str]
    ) -> None:
        self._shared = shared
        self.route = route
        self.request = request
        self.login = login
        self.query = query
        self._rules = shared.access.rules  # by which the opened tables were checked last
        self._opened: dict[str, Right] = {}
        self._own = ""
        self._client: CallerClient | None = None
        self._budgets: tuple[Budget, ...] = ()
        if type(route.right) is Needs and route.right in _ON_CLUSTER:
            self._open(_ON_CLUSTER[route.right], CLUSTER)

    @property
    def user(self) -> str:
        """The name of the user, or "" without a login. It marks the locks and stored responses of this request."""
        return self.login.user if self.login is not None else ""

    @property
    def has_users(self) -> bool:
        """Whether the cluster has users, so that other requests can come from other users."""
        return self._shared.access.has_users

    @property
    def caller(self) -> Caller:
        """A Caller with this request's login, address and route, for the audit log."""
        return Caller(self._shared.access, self.login, host=self.request.host, command=self.route.name)

    def may(self, right: Right, table: str) -> bool:
        """Whether the request's user has the right on the table. This neither opens the table nor raises."""
        return self._shared.access.permits(self.login, right, table)

    def open(self, table: str) -> AsyncClient:
        """Check that the user has the route's right on the table, and return a client that may use the table.

        Raises AccessDeniedError.
        """
        assert isinstance(self.route.right, Right), "the route has no right on tables"
        return self.open_all([(self.route.right, table)])

    def open_all(self, uses: Sequence[Use]) -> AsyncClient:
        """Check the user's right for each pair of a right and a table, and return a client that may use them.

        No right may exceed that of the route. Raises AccessDeniedError.
        """
        for right, table in uses:
            assert right in _INCLUDED[self.route.right], "the route has declared a lower right"
            self._open(right, table)
        return self._caller_client()

    def open_cluster(self) -> AsyncClient:
        """Return a client for the shard map and the status, without opening a table.

        On a route with MANAGE_CLUSTER, it can also manage nodes and replicas.
        """
        assert isinstance(self.route.right, Needs), "the route needs a right on a table"
        return self._caller_client()

    def open_own(self, table: str) -> None:
        """Let the client use a table without a check of the user's rights.

        This is for the gateway's own purposes, such as stored responses. The user must not choose the keys freely.
        """
        self._own = table

    def submit[T](
        self, request: KeyRequest[T], convert: Callable[[T], Response | Later], failure: Failure | None = None
    ) -> Answer:
        """Check the right on the request's table and send the request. `convert` makes the response from its result.

        This is cheaper than `open`, because it needs neither a task nor a `CallerClient`. A read can be answered from
        the read cache. For a large value, a read returns only the header, as with `open`. If `failure` is given, it
        makes the response for an error of the request.
        """
        is_read = request.kind == READ
        assert self.route.right is (Right.READ if is_read else Right.WRITE), "the route has declared another right"
        if self._shared.access.has_users:  # else there is no login, and `confirm` needs no table
            self._open(Right.READ if is_read else Right.WRITE, request.table)
            if request.table == DOCUMENTS:
                self.caller.note_request(request)
        self.request.table = request.table
        request.keeps_headers = True
        if is_read and (found := cache_of(self._shared.client).answer(request)) is not MISS:
            return convert(found)
        future = self._shared.client.ask(request)
        return Pending(future, partial(self._confirmed, convert) if is_read else convert, failure)

    def budget(self) -> Budget:
        """Return a new `Budget` for response bytes. `finish` releases it."""
        self._budgets += (Budget(self._shared.budget, self.user or self.request.host),)
        return self._budgets[-1]

    def confirm(self) -> None:
        """Raise ZkvError if the login, or the right on an opened table, has ended. Call this after a wait."""
        access = self._shared.access
        if not access.has_users or self.route.right is Needs.NO_LOGIN:
            return
        access.require_rules()
        if not access.is_admitted(self.login):
            raise LoginRequired("the login has ended: the token has expired, or the users have changed")
        if access.rules is not self._rules:
            for table, right in self._opened.items():
                self._require(right, table)
            self._rules = access.rules

    def finish(self) -> None:
        """Cancel open reads and release the budgets, because the response is complete or the client has gone."""
        if self._client is not None:
            self._client.cancel_reads()
        for budget in self._budgets:
            budget.release()

    def _open(self, right: Right, table: str) -> None:
        self.request.table = table
        before = self._opened.get(table)
        if before is None or right not in _INCLUDED[before]:
            if self._shared.access.has_users:
                self._require(right, table)
            self._opened[table] = right

    def _require(self, right: Right, table: str) -> None:
        access = self._shared.access
        if right is Right.ADMIN or not access.permits(self.login, right, table):  # then the audit log gets it
            self.caller.require(right, table)

    def _caller_client(self) -> AsyncClient:
        if self._client is None:
            self._client = CallerClient(self._shared.client, self._check, self.budget(), self.caller)
        return self._client

    def _check(self, uses: Sequence[Use]) -> None:
        self.confirm()
        for right, table in uses:
            if right not in _INCLUDED.get(self._opened.get(table), ()) and not (table and table == self._own):
                raise AccessDeniedError(f"{self.route.name} has not opened table {table!r} with the right {right}")

    def _confirmed[T](self, convert: Callable[[T], Response | Later], result: T) -> Response | Later:
        try:
            self.confirm()
        except ZkvError as error:
            return self._shared.failure(error)
        return convert(result)
