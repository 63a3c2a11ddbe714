"""The certificate authority of a cluster, and its gateways' certificates. Each is a PEM text with its private key."""

import secrets
from collections.abc import Iterable
from datetime import datetime, timedelta
from ipaddress import ip_address
from typing import Final

from cryptography import x509
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat, load_pem_private_key

_AUTHORITY_LIFETIME: Final = timedelta(days=30 * 365)
_LIFETIME: Final = timedelta(days=2 * 365)  # macOS refuses more than 825 days
_RENEWAL: Final = timedelta(days=365)  # a certificate with less time left is replaced
_CLOCK_ERROR: Final = timedelta(days=1)


def new_authority(now: datetime) -> str:
    """Make a certificate authority."""
    key, name = ec.generate_private_key(ec.SECP256R1()), _subject(f"zkv authority {secrets.token_hex(4)}")
    usage = x509.KeyUsage(
        digital_signature=False,
        content_commitment=False,
        key_encipherment=False,
        data_encipherment=False,
        key_agreement=False,
        key_cert_sign=True,
        crl_sign=True,
        encipher_only=False,
        decipher_only=False,
    )
    builder = _builder(key, now, _AUTHORITY_LIFETIME).subject_name(name).issuer_name(name)
    builder = builder.add_extension(x509.BasicConstraints(ca=True, path_length=0), critical=True)
    return _pem(key, builder.add_extension(usage, critical=True).sign(key, SHA256()))


def issue(authority: str, hosts: Iterable[str], now: datetime) -> str:
    """Make the certificate of a server that clients reach by these names or addresses."""
    key, signer = ec.generate_private_key(ec.SECP256R1()), load_pem_private_key(authority.encode(), None)
    assert isinstance(signer, ec.EllipticCurvePrivateKey)
    builder = _builder(key, now, _LIFETIME).subject_name(_subject("zkv gateway")).issuer_name(_load(authority).subject)
    for extension in (
        x509.BasicConstraints(ca=False, path_length=None),
        x509.SubjectAlternativeName(map(_general_name, hosts)),
        x509.ExtendedKeyUsage([x509.OID_SERVER_AUTH]),
        x509.AuthorityKeyIdentifier.from_issuer_public_key(signer.public_key()),
    ):
        builder = builder.add_extension(extension, critical=False)
    return _pem(key, builder.sign(signer, SHA256()))


def can_stay(pem: str, hosts: Iterable[str], now: datetime) -> bool:
    """Whether a certificate has exactly these names, and is not yet due for renewal."""
    certificate = _load(pem)
    names = certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    is_current = certificate.not_valid_before_utc <= now < certificate.not_valid_after_utc - _RENEWAL
    return is_current and set(names) == set(map(_general_name, hosts))


def without_key(pem: str) -> str:
    """Return only the public certificate."""
    return _load(pem).public_bytes(Encoding.PEM).decode()


def _builder(key: ec.EllipticCurvePrivateKey, now: datetime, lifetime: timedelta) -> x509.CertificateBuilder:
    builder = x509.CertificateBuilder().public_key(key.public_key()).serial_number(x509.random_serial_number())
    builder = builder.not_valid_before(now - _CLOCK_ERROR).not_valid_after(now + lifetime)
    return builder.add_extension(x509.SubjectKeyIdentifier.from_public_key(key.public_key()), critical=False)


def _subject(name: str) -> x509.Name:
    return x509.Name([x509.NameAttribute(x509.NameOID.COMMON_NAME, name)])


def _general_name(host: str) -> x509.GeneralName:
    try:
        return x509.IPAddress(ip_address(host.strip("[]").partition("%")[0]))
    except ValueError:
        return x509.DNSName(host)


def _load(pem: str) -> x509.Certificate:
    return x509.load_pem_x509_certificate(pem.encode())


def _pem(key: ec.EllipticCurvePrivateKey, certificate: x509.Certificate) -> str:
    private = key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption())
    return (certificate.public_bytes(Encoding.PEM) + private).decode()
