"""Finds the route of a request by the method and path."""

from collections.abc import Iterable
from urllib.parse import unquote_to_bytes

from zkv.errors import InvalidRequest
from zkv.gateway.http.error_responses import simple_problem
from zkv.gateway.http.messages import Request, Response
from zkv.gateway.http.routes import Route


class _Place:
    """One segment of the known paths. `variable` takes any segment that `fixed` does not have."""

    __slots__ = ("fixed", "routes", "variable")

    def __init__(self) -> None:
        self.fixed: dict[bytes, _Place] = {}
        self.variable: _Place | None = None
        self.routes: dict[str, Route] = {}


class Router:
    """Finds routes in a tree of path segments.

    HEAD is answered like GET, and OPTIONS with the allowed methods. A 404 response includes `advice`, which tells the
    client where to find the routes.
    """

    def __init__(self, routes: Iterable[Route], advice: str) -> None:
        self._root = _Place()
        self._not_found = f"there is nothing at this path; {advice}. A slash inside a key or name is sent as %2F"
        for route in routes:
            place = self._root
            for segment in route.path.encode()[1:].split(b"/"):
                if segment.startswith(b"{"):
                    place.variable = place.variable or _Place()
                    place = place.variable
                else:
                    place = place.fixed.setdefault(segment, _Place())
            place.routes[route.method] = route

    def find(self, request: Request) -> tuple[Route, list[bytes]] | Response:
        """Return the request's route and the decoded variable parts of its path, or else a finished response.

        That response is 404 for an unknown path, 405 for another method, or the allowed methods for OPTIONS.
        """
        place: _Place | None = self._root
        variables: list[bytes] = []
        for segment in request.path[1:].split(b"/"):
            assert place is not None
            below = place.fixed.get(segment)
            if below is None:
                below = place.variable
                variables.append(unquote_to_bytes(segment) if b"%" in segment else segment)
            if below is None:
                return simple_problem(404, self._not_found)
            place = below
        assert place is not None
        method = request.method if request.method != "HEAD" else "GET"
        route = place.routes.get(method)
        if route is not None:
            return route, variables
        if not place.routes:
            return simple_problem(404, self._not_found)
        allowed = ", ".join(["OPTIONS", *(["HEAD"] if "GET" in place.routes else []), *sorted(place.routes)])
        if method == "OPTIONS":
            return Response(204, headers={"Allow": allowed})
        return simple_problem(405, f"{request.method!a} is not possible here, only {allowed}", Allow=allowed)


def table_name(segment: bytes) -> str:
    """Decode a segment of the path as a table name. Raises InvalidRequest unless it is ASCII."""
    try:
        return segment.decode("ascii")
    except UnicodeDecodeError as error:
        raise InvalidRequest("a table name has letters, digits, _ . and - only") from error
