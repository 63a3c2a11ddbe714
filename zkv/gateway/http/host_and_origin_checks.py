"""Refuses requests that a page of another site makes through a user's browser (CSRF and DNS rebinding)."""

from collections.abc import Iterable

from zkv.errors import AccessDeniedError
from zkv.gateway.http.messages import Request
from zkv.server.exposure import host_fault


def require_own_page(request: Request) -> None:
    """Raise AccessDeniedError if a browser sent the request for a page of another site.

    A GET or HEAD without the header Origin always passes, as when the user follows a link.
    """
    headers = request.headers
    origin = headers.get(b"origin")
    if origin is None:
        is_foreign = headers.get(b"sec-fetch-site") == b"cross-site" and request.method not in ("GET", "HEAD")
    else:
        is_foreign = origin.partition(b"://")[2] != headers.get(b"host")
    if is_foreign:
        raise AccessDeniedError("a page of another site cannot use this gateway", advice="use a page of the gateway")


def require_known_host(host: bytes, allowed: Iterable[str]) -> None:
    """Raise AccessDeniedError unless the header Host has an IP address, a local name or an allowed name."""
    if fault := host_fault(host.decode("latin-1"), allowed):
        raise AccessDeniedError(fault, advice="use localhost or the IP address, or start with --allow-host NAME")
