"""Reads the arguments of a request from its URL, headers and body."""

import re
from typing import Final

import msgspec

from zkv.errors import InvalidRequest
from zkv.gateway.http import limits
from zkv.gateway.http.messages import Request

_UNITS_S: Final = {"": 1.0, "ms": 0.001, "s": 1.0, "m": 60.0, "h": 3_600.0, "d": 86_400.0}
_DURATION: Final = re.compile(r"(\d{1,12}(?:\.\d{1,6})?)(|ms|s|m|h|d)")
_WAIT: Final = re.compile(r"\bwait\s*=\s*(\d{1,6})\b")


def raw(text: str | None) -> bytes | None:
    """Return the bytes of a URL parameter, or None if it is absent."""
    return None if text is None else text.encode(errors="surrogateescape")


def duration_s(text: str | None, what: str) -> float | None:
    """Parse a duration such as 500ms, 30s, 5m, 12h, 7d or a bare number into seconds. None stays None.

    Other text raises InvalidRequest, which names the parameter `what`.
    """
    if text is None:
        return None
    found = _DURATION.fullmatch(text)
    if found is None:
        raise InvalidRequest(f"{what} must be a time such as 500ms, 30s, 5m, 12h or 7d, not {text!a}")
    return float(found[1]) * _UNITS_S[found[2]]


def number(text: str | None, what: str) -> int | None:
    """Parse up to 18 digits as a number, or return None for None. Other text raises InvalidRequest naming `what`."""
    if text is None:
        return None
    if not re.fullmatch(r"\d{1,18}", text, re.ASCII):
        raise InvalidRequest(f"{what} must be a whole number, not {text!a}")
    return int(text)


def is_set(text: str | None, what: str) -> bool:
    """Parse a boolean parameter: `true`, `1` and "" mean True, and `false`, `0` and None mean False.

    Other text raises InvalidRequest, which names the parameter as `what`.
    """
    if text not in (None, "", "true", "1", "false", "0"):
        raise InvalidRequest(f"{what} must be true or false, not {text!a}")
    return text in ("", "true", "1")


def preferred_wait_s(request: Request) -> float:
    """Return the seconds in the header `Prefer: wait=N`, at most PREFERRED_WAIT_S_MAX, or 0 without it."""
    found = _WAIT.search(request.header(b"prefer"))
    return min(float(found[1]), limits.PREFERRED_WAIT_S_MAX) if found is not None else 0.0


def accepts(request: Request, content_type: str) -> bool:
    """Whether the header Accept names this content type explicitly. Wildcards do not count."""
    return content_type in request.header(b"accept")


def decoder[T](kind: type[T]) -> msgspec.json.Decoder[T]:
    """Return a reusable JSON decoder that checks a body against the type `kind`, for `from_json`."""
    return msgspec.json.Decoder(kind)


def from_json[T](body: bytes, decoder: msgspec.json.Decoder[T]) -> T:
    """Decode a JSON body into the decoder's type. Raises InvalidRequest if it is malformed or does not fit."""
    try:
        return decoder.decode(body)
    except (msgspec.DecodeError, ValueError, RecursionError) as error:  # ValueError: not UTF-8
        raise InvalidRequest(f"the body is not the expected JSON: {error}") from error
