"""Builds the console's page as one response that contains its style and its scripts."""

from base64 import b64encode
from functools import cache
from hashlib import sha256
from html import escape
from importlib.resources import files
from typing import Final

from zkv.gateway.http.messages import Response

# The scripts run as one, in this order.
_SCRIPTS: Final = (
    "js",
    "focus.js",
    "positions.js",
    "parts.js",
    "dialogs.js",
    "overview.js",
    "json.js",
    "item.js",
    "queues.js",
    "jobs.js",
    "tenants.js",
    "data.js",
    "navigation.js",
)


@cache
def page() -> Response:
    """Return the page. Its security policy allows only its own script, so stored data can never run as a script."""
    folder = files(__package__)
    names = ("html", "css", *_SCRIPTS)
    document, style, *scripts = (folder.joinpath(f"page.{name}").read_text("utf-8") for name in names)
    script = "\n".join(scripts)
    allowed = {
        "default-src": "'none'",
        "style-src": _source(style),
        "script-src": _source(script),
        "connect-src": "'self'",
        "img-src": "data:",
        "base-uri": "'none'",
        "form-action": "'none'",
        "frame-ancestors": "'none'",
    }
    headers = {
        "Cache-Control": "private, no-cache",
        "Content-Security-Policy": "; ".join(f"{name} {sources}" for name, sources in allowed.items()),
        "X-Content-Type-Options": "nosniff",
    }
    body = document.replace("{{style}}", style).replace("{{script}}", script)
    return Response(200, body.encode(), "text/html; charset=utf-8", headers)


def page_for(user: str, *, sees_cluster: bool) -> Response:
    """Return the page with what it must know of its user, so that it needs no request before it shows anything."""
    body = page().body.replace(b"{{rights}}", b"sees-cluster" if sees_cluster else b"", 1)
    return page()._replace(body=body.replace(b"{{user}}", escape(user).encode(), 1))


def _source(text: str) -> str:
    """Return the digest by which the security policy allows a style or script."""
    return f"'sha256-{b64encode(sha256(text.encode()).digest()).decode()}'"
