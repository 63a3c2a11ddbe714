"""Reads and judges chains of X.509 certificates (RFC 5280), whose fields the module `ssl` shows only of a peer."""

from datetime import UTC, datetime
from typing import NamedTuple


class Link(NamedTuple):
    """One certificate of a chain. The names are in DER, and the times in seconds since 1970."""

    subject: bytes
    issuer: bytes
    start_s: int
    expiry_s: int
    is_for_servers: bool


def read_chain(pem: bytes) -> list[Link]:
    """Return the certificates in a PEM file, the server's own first. Empty: they are unreadable."""
    from cryptography import x509  # only a gateway with TLS spends the time to load it
    from cryptography.x509.oid import ExtendedKeyUsageOID

    def link(one: x509.Certificate) -> Link:
        usages = [found.value for found in one.extensions if isinstance(found.value, x509.ExtendedKeyUsage)]
        return Link(
            one.subject.public_bytes(),
            one.issuer.public_bytes(),
            int(one.not_valid_before_utc.timestamp()),
            int(one.not_valid_after_utc.timestamp()),
            all(ExtendedKeyUsageOID.SERVER_AUTH in usage for usage in usages),
        )

    try:
        return [link(one) for one in x509.load_pem_x509_certificates(pem)]
    except ValueError, x509.InvalidVersion, x509.DuplicateExtension, x509.UnsupportedGeneralNameType:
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
