"""Errors as `application/problem+json` (RFC 9457), with the effect of the write."""

from http import HTTPStatus
from math import ceil
from typing import Final

from zkv import errors
from zkv.documents.errors import DocumentError
from zkv.errors import InvalidRequest, Overloaded, ZkvError
from zkv.gateway.client_log import UnexpectedError
from zkv.gateway.http.messages import Response, to_json
from zkv.gateway.http.request_reader import Refused


class KeyReused(InvalidRequest):
    """An earlier request with the same Idempotency-Key had another URL, condition or body."""

    advice = "use a new key for each request"


class UnsupportedCoding(InvalidRequest):
    """The request's body has a Content-Encoding, such as gzip, which the gateway does not decode."""

    advice = "send the body as it is; to store compressed bytes, leave the header out"


class LoginRequired(ZkvError):
    """The request has no user, or a wrong password or token."""

    advice = "send the user and the password with Basic authentication, or a token of `zkv user token`"


LOGIN_HEADERS: Final = {"WWW-Authenticate": 'Basic realm="zkv", charset="UTF-8"'}  # a browser then asks for a password
_TYPE: Final = "application/problem+json"
_STATUSES: Final[dict[type[ZkvError], HTTPStatus]] = {
    errors.InvalidRequest: HTTPStatus.BAD_REQUEST,
    DocumentError: HTTPStatus.BAD_REQUEST,
    LoginRequired: HTTPStatus.UNAUTHORIZED,
    KeyReused: HTTPStatus.UNPROCESSABLE_ENTITY,
    UnsupportedCoding: HTTPStatus.UNSUPPORTED_MEDIA_TYPE,
    errors.AccessDeniedError: HTTPStatus.FORBIDDEN,
    errors.NoSuchTable: HTTPStatus.NOT_FOUND,
    errors.NoSuchTenant: HTTPStatus.NOT_FOUND,
    errors.HistoryGone: HTTPStatus.GONE,
    errors.TableExists: HTTPStatus.CONFLICT,
    errors.Conflict: HTTPStatus.CONFLICT,
    errors.NotPossible: HTTPStatus.CONFLICT,
    errors.ConditionFailed: HTTPStatus.PRECONDITION_FAILED,
    errors.TooLarge: HTTPStatus.REQUEST_ENTITY_TOO_LARGE,
    errors.QuotaExceeded: HTTPStatus.INSUFFICIENT_STORAGE,
    errors.OutOfDiskSpace: HTTPStatus.INSUFFICIENT_STORAGE,
    errors.Overloaded: HTTPStatus.TOO_MANY_REQUESTS,
    errors.Unavailable: HTTPStatus.SERVICE_UNAVAILABLE,
    errors.NotServing: HTTPStatus.SERVICE_UNAVAILABLE,
    errors.ValueReplaced: HTTPStatus.SERVICE_UNAVAILABLE,
    errors.Timeout: HTTPStatus.GATEWAY_TIMEOUT,
    errors.ProtocolError: HTTPStatus.BAD_GATEWAY,
    errors.ClusterReplaced: HTTPStatus.SERVICE_UNAVAILABLE,
}
_RETRY_MS: Final = 1_000


def status_of(error: ZkvError) -> HTTPStatus:
    """Return the status for the error's class, or 500 if the class has none.

    An error with an unknown effect gets 504 instead, unless it is a bug of the gateway.
    """
    if error.effect == "unknown" and not isinstance(error, UnexpectedError):
        return HTTPStatus.GATEWAY_TIMEOUT
    return _STATUSES.get(type(error), HTTPStatus.INTERNAL_SERVER_ERROR)


def members(error: ZkvError, status: int) -> dict[str, object]:
    """Return the fields of the JSON object that describes an error."""
    found: dict[str, object] = {
        "title": HTTPStatus(status).phrase,
        "status": int(status),
        "detail": _text(error.what),
        "error": type(error).__name__,
        "effect": error.effect,
        "advice": _text(error.advice),
    }
    if isinstance(error, errors.ConditionFailed):
        found["version"] = error.version
    if (retry_ms := _retry_ms(error, status)) is not None:
        found["retry_ms"] = retry_ms
    return found


def problem(error: ZkvError, status: int | None = None) -> Response:
    """Return the `application/problem+json` response for an error. `status` overrides its usual status."""
    status = status_of(error) if status is None else status
    return Response(status, to_json(members(error, status)), _TYPE, headers_of(error, status))


def headers_of(error: ZkvError, status: int) -> dict[str, str]:
    """Return the Retry-After, WWW-Authenticate or Accept-Encoding header that goes with an error, if any."""
    if isinstance(error, LoginRequired):
        return dict(LOGIN_HEADERS)
    if isinstance(error, UnsupportedCoding):
        return {"Accept-Encoding": "identity"}
    retry_ms = _retry_ms(error, status)
    return {} if retry_ms is None else {"Retry-After": str(ceil(retry_ms / 1_000))}


def refusal(refused: Refused) -> Response:
    """Return the problem response for input that was refused before it reached a handler."""
    return simple_problem(refused.status, refused.what)


def simple_problem(status: int, what: str, **headers: str) -> Response:
    """Return a problem response with this status, the text `what`, and the effect "none".

    Keyword arguments become headers, with hyphens in place of underscores.
    """
    body = {"title": HTTPStatus(status).phrase, "status": int(status), "detail": _text(what), "effect": "none"}
    return Response(status, to_json(body), _TYPE, {name.replace("_", "-"): text for name, text in headers.items()})


def _retry_ms(error: ZkvError, status: int) -> int | None:
    """Return the delay after which the client may repeat the request, or None if the status invites no retry."""
    if status not in (HTTPStatus.TOO_MANY_REQUESTS, HTTPStatus.SERVICE_UNAVAILABLE):
        return None
    return error.retry_ms if isinstance(error, Overloaded) else _RETRY_MS


def _text(text: str) -> str:
    """Return the text with its surrogates escaped, because JSON cannot contain them."""
    return text.encode(errors="backslashreplace").decode()
