"""Reads the expiry time of X.509 certificates (RFC 5280), which the module `ssl` shows only of a peer."""

import re
from base64 import b64decode
from collections.abc import Iterator
from datetime import UTC, datetime
from typing import Final

_PEM: Final = re.compile(rb"-----BEGIN (?:X509 |TRUSTED )?CERTIFICATE-----([^-]*)-----END ")
_SEQUENCE, _UTC_TIME = 0x30, 0x17


def earliest_expiry_s(chain: bytes) -> int | None:
    """Return the earliest expiry of the certificates in a PEM file, in seconds since 1970, or None if unreadable."""
    try:
        return min([_expiry_s(b64decode(text)) for text in _PEM.findall(chain)])
    except (ValueError, IndexError):
        return None


def _expiry_s(der: bytes) -> int:
    signed = _sequences(_sequences(der)[0])[0]
    validity = _sequences(signed)[2]  # after the algorithm and the issuer
    _, (tag, time) = _elements(validity)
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
