"""Headers that make a request conditional or partial (RFC 9110, sections 13 and 14), or that encode its body.

Only entries have an entity tag, and nothing has a date of modification. So a read ignores dates, as it may ignore
Range and If-Range. A write never ignores a condition.
"""

import re
from typing import Final, NamedTuple

from zkv.errors import ConditionFailed, InvalidRequest
from zkv.gateway.http.error_responses import UnsupportedCoding
from zkv.gateway.http.messages import Request

TAG_HEADERS: Final = frozenset([b"if-match", b"if-none-match"])
HEADERS: Final = TAG_HEADERS | {b"if-unmodified-since", b"content-range", b"content-encoding"}  # for `require_usable`
ANY: Final = "*"
Versions = frozenset[int] | str | None  # ANY for `*`, None without the header
_TAG: Final = re.compile(r'(?:W/)?"([0-9]{1,18})"')


class Conditions(NamedTuple):
    """What If-Match and If-None-Match ask of the version of an entry. Version 0: there is no entry."""

    match: Versions = None
    none_match: Versions = None

    def matches(self, version: int) -> bool:
        """Whether If-Match is absent or accepts this version. `*` accepts any existing entry."""
        return self.match is None or _is_among(version, self.match)

    def is_known(self, version: int) -> bool:
        """Whether If-None-Match names this version, so the client already has it. `*` names any existing entry."""
        return self.none_match is not None and _is_among(version, self.none_match)

    def hold(self, version: int) -> bool:
        """Whether both If-Match and If-None-Match hold for this version."""
        return self.matches(version) and not self.is_known(version)

    @property
    def only_version(self) -> int | None:
        """The version that a write must find, if one header alone determines it. Otherwise None.

        That is the single tag of If-Match, or 0 (no entry) for `If-None-Match: *`.
        """
        if self.match is None:
            return 0 if self.none_match == ANY else None
        if self.none_match is None and isinstance(self.match, frozenset) and len(self.match) == 1:
            return min(self.match)
        return None


UNCONDITIONAL: Final = Conditions()


def conditions_of(request: Request) -> Conditions:
    """Parse If-Match and If-None-Match, or return UNCONDITIONAL if the request has neither. Raises InvalidRequest."""
    if TAG_HEADERS.isdisjoint(request.headers):
        return UNCONDITIONAL
    return Conditions(_versions(request, b"if-match"), _versions(request, b"if-none-match"))


def unmet(version: int) -> ConditionFailed:
    """Return the error for conditions that do not hold for an entry of this version."""
    what = f"the row has version {version}" if version else "there is no row under the key"
    return ConditionFailed(f"{what}, so If-Match or If-None-Match does not hold", version=version or None)


def require_usable(request: Request, *, has_versions: bool) -> None:
    """Raise ZkvError for a header that the handler would not honour.

    `has_versions` says that the handler itself evaluates If-Match and If-None-Match.
    """
    headers, is_read = request.headers, request.method in ("GET", "HEAD")
    if not is_read and headers.get(b"content-encoding", b"").strip().lower() not in (b"", b"identity"):
        raise UnsupportedCoding("the gateway does not decode a body with a Content-Encoding")
    if not is_read and b"content-range" in headers:
        raise InvalidRequest("a body cannot be a part with a Content-Range", advice="send the whole value")
    if not is_read and b"if-unmodified-since" in headers and b"if-match" not in headers:
        raise InvalidRequest("nothing has a date for If-Unmodified-Since", advice="use If-Match with the ETag")
    if has_versions or TAG_HEADERS.isdisjoint(headers):
        return
    if not is_read or request.header(b"if-none-match").strip() == ANY:
        what = "only entries have versions for If-Match and If-None-Match"
        raise InvalidRequest(what, advice="leave the header out, or use a condition of /v1/transactions")
    if headers.get(b"if-match", b"*").strip() != b"*":
        raise ConditionFailed("only entries have an ETag, so If-Match does not hold", version=None)


def _versions(request: Request, header: bytes) -> Versions:
    """Parse the entity tags of a header; each is a version in quotes.

    The mark `W/` of a weak tag is ignored, because proxies add it when they compress a response.
    """
    if header not in request.headers:
        return None
    text = request.header(header).strip()
    if text == ANY:
        return ANY
    tags = [_TAG.fullmatch(part.strip()) for part in text.split(",") if part.strip()]
    if None in tags:
        raise InvalidRequest(f'{header.decode()} must be a version in quotes, such as "17", or *, not {text!a}')
    return frozenset([int(tag[1]) for tag in tags if tag is not None])


def _is_among(version: int, versions: frozenset[int] | str) -> bool:
    return bool(version) if isinstance(versions, str) else version in versions
