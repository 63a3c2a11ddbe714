"""Refuses requests that a page of another site makes through a user's browser (CSRF and DNS rebinding)."""

import re
from collections.abc import Iterable
from typing import Final

from zkv.errors import AccessDeniedError
from zkv.gateway.http.messages import Request

_PORT: Final = re.compile(r":[0-9]*\Z")
_LOCAL: Final = re.compile(r"(?:[a-z0-9_\-]+\.)*localhost|127(?:\.[0-9]{1,3}){3}|\[::1\]")
_SHOWN_CHARACTERS: Final = 100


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


def require_local_name(host: bytes, allowed: Iterable[str]) -> None:
    """Raise AccessDeniedError unless the header Host has a local or an allowed name. `*` allows all.

    Any site can let its own name resolve to 127.0.0.1. For a browser, the gateway is then a part of that site.
    """
    name = _name(host.decode("latin-1"))
    if _LOCAL.fullmatch(name) is None and not any(one == "*" or _name(one) == name for one in allowed):
        what = f"on a loopback address, the gateway serves only local names, not {name[:_SHOWN_CHARACTERS]!a}"
        raise AccessDeniedError(what, advice="use localhost; for a reverse proxy, start with --allow-host NAME")


def _name(host: str) -> str:
    return _PORT.sub("", host.strip().lower()).removesuffix(".")
