"""Reads and judges chains of X.509 certificates (RFC 5280), whose fields the module `ssl` shows only of a peer."""

import re
from base64 import b64decode
from collections.abc import Iterator
from datetime import UTC, datetime
from typing import Final, NamedTuple

_PEM: Final = re.compile(rb"-----BEGIN (?:X509 |TRUSTED )?CERTIFICATE-----([^-]*)-----END ")
_SEQUENCE, _UTC_TIME = 0x30, 0x17
_KEY_USAGES: Final = bytes.fromhex("0603551d25")  # the object identifier extKeyUsage
_SERVER_USAGE: Final = bytes.fromhex("06082b06010505070301")  # serverAuth


class Link(NamedTuple):
    """One certificate of a chain. The names are in DER, and the times in seconds since 1970."""

    subject: bytes
    issuer: bytes
    start_s: int
    expiry_s: int
    is_for_servers: bool


def read_chain(pem: bytes) -> list[Link]:
    """Return the certificates in a PEM file, the server's own first. Empty: they are unreadable."""
    try:
        return [_link(b64decode(text)) for text in _PEM.findall(pem)]
    except (ValueError, IndexError):
        return []


def invalid_reason(chain: list[Link], now_s: float) -> str:
    """Return why clients would refuse the chain, whichever authorities they trust. Empty: no reason is known."""
    for number, link in enumerate(chain, 1):
        name = "it" if number == 1 else f"certificate {number} of its chain"
        if now_s > link.expiry_s:
            return f"{name} expired at {_time_text(link.expiry_s)}"
        if now_s < link.start_s:
            return f"{name} is not valid before {_time_text(link.start_s)}"
    return "its extended key usage lacks serverAuth" if chain and not chain[0].is_for_servers else ""


def reason_to_keep(present: list[Link], new: list[Link], now_s: float) -> str:
    """Return why the new chain must not replace the present one. Empty: it may."""
    if invalid_reason(present, now_s):  # clients may ignore an expired link, which then must not prevent renewals
        return invalid_reason(new[:1], now_s)
    intermediates = {link.subject for link in present[1:] if link.subject != link.issuer}
    if new and new[0].issuer in intermediates - {link.subject for link in new}:
        return "it lacks the intermediate certificate of its issuer, which the present chain has"
    return invalid_reason(new, now_s)


def _time_text(time_s: int) -> str:
    return f"{datetime.fromtimestamp(time_s, UTC):%Y-%m-%d %H:%M:%S} UTC"


def _link(der: bytes) -> Link:
    signed = _sequences(_sequences(der)[0])[0]
    _, issuer, validity, subject, *_ = _sequences(signed)
    start_s, expiry_s = [_time_s(tag, time) for tag, time in _elements(validity)]
    _, extensions = list(_elements(signed))[-1]
    return Link(subject, issuer, start_s, expiry_s, _KEY_USAGES not in extensions or _SERVER_USAGE in extensions)


def _time_s(tag: int, time: bytes) -> int:
    century = (b"19" if time[:2] >= b"50" else b"20") if tag == _UTC_TIME else b""
    return int(datetime.strptime((century + time).decode(), "%Y%m%d%H%M%SZ").replace(tzinfo=UTC).timestamp())


def _sequences(der: bytes) -> list[bytes]:
    return [content for tag, content in _elements(der) if tag == _SEQUENCE]


def _elements(der: bytes) -> Iterator[tuple[int, bytes]]:
    """Yield the tag and the content of each top-level element in DER-encoded bytes."""
    while der:
        start, size = 2, der[1]
        if size & 0x80:  # the number of bytes of the size
            start += size & 0x7F
            size = int.from_bytes(der[2:start])
        yield der[0], der[start : start + size]
        der = der[start + size :]
