"""When a gateway's certificate expires, and which files may replace it."""

import ssl
from datetime import UTC, datetime
from pathlib import Path
from unittest.mock import patch

import pytest

from tests.gateway.access.certificates import AUTHORITY
from zkv.gateway.access.certificate import Certificate

_SERVER_USAGE = bytes.fromhex("06082b06010505070301")  # the object identifier serverAuth, in DER


def issued(year: int) -> tuple[bytes, float]:
    """A key with its certificate, and when that expires."""
    expiry = datetime(year, 3, 4, 5, 6, 7, tzinfo=UTC)
    made = AUTHORITY.issue_cert("localhost", not_before=datetime(1990, 1, 1, tzinfo=UTC), not_after=expiry)
    return made.private_key_and_cert_chain_pem.bytes(), expiry.timestamp()


@pytest.mark.parametrize("year", [1999, 2049, 2050])  # from 2050 on, the year has four digits
def test_the_earliest_of_a_chain_counts(year: int, tmp_path: Path) -> None:
    pem, expiry_s = issued(year)
    (tmp_path / "gateway.pem").write_bytes(issued(2100)[0] + pem)
    assert Certificate(tmp_path / "gateway.pem").expiry_s() == expiry_s


def test_a_renewal_shows_without_a_connection_and_a_broken_one_does_not(tmp_path: Path) -> None:
    file, (first, first_s), (second, second_s) = tmp_path / "gateway.pem", issued(2030), issued(2060)
    file.write_bytes(first)
    certificate = Certificate(file)
    assert certificate.expiry_s() == first_s
    for content in (second, second[:-200]):
        file.write_bytes(content)
        certificate.refresh()
        assert certificate.expiry_s() == second_s


def invalid_files() -> tuple[bytes, list[tuple[bytes, str]]]:
    """Return a valid file with an intermediate certificate, and invalid ones with the reasons of their refusal."""
    made = AUTHORITY.create_child_ca().issue_cert("localhost")
    key, own, intermediate = (part.bytes() for part in (made.private_key_pem, *made.cert_chain_pems))
    for_clients = ssl.PEM_cert_to_DER_cert(own.decode()).replace(_SERVER_USAGE, _SERVER_USAGE[:-1] + b"\2")
    return key + own + intermediate, [
        (issued(1999)[0], "it expired at 1999-03-04 05:06:07 UTC"),
        (issued(2100)[0] + issued(1999)[0], "certificate 2 of its chain expired"),
        (AUTHORITY.private_key_pem.bytes() + own + intermediate, "key values mismatch"),
        (key + own + intermediate[:200], "incomplete"),
        (key + own, "lacks the intermediate"),
        (key + ssl.DER_cert_to_PEM_cert(for_clients).encode() + intermediate, "lacks serverAuth"),
        (b"", "incomplete"),
    ]


def test_invalid_files_never_replace_a_valid_certificate(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    file, (valid, invalid) = tmp_path / "gateway.pem", invalid_files()
    file.write_bytes(valid)
    certificate = Certificate(file)
    before = (certificate.context(), certificate.expiry_s())
    for content, reason in invalid:
        file.write_bytes(content)
        assert not certificate.reload()
        certificate.refresh()
        assert reason in certificate.refusal
        assert (certificate.context(), certificate.expiry_s()) == before
    assert len(caplog.messages) == len(invalid)
    file.write_bytes(valid)
    certificate.refresh()
    assert not certificate.refusal


def test_unchanged_files_are_taken_once_they_are_readable_and_valid(tmp_path: Path) -> None:
    file, start = tmp_path / "gateway.pem", datetime(2040, 1, 1, tzinfo=UTC)
    file.write_bytes(issued(2060)[0])
    now_s = start.timestamp() - 1
    certificate = Certificate(file, clock=lambda: now_s)
    old = certificate.context()
    file.write_bytes(
        AUTHORITY.issue_cert("a.longer.name.example", not_before=start).private_key_and_cert_chain_pem.bytes()
    )
    with patch.object(ssl.SSLContext, "load_cert_chain", side_effect=PermissionError(13, "denied")):  # also for root
        certificate.refresh()
    assert certificate.refusal == "denied"
    certificate.refresh()
    assert "not valid before 2040" in certificate.refusal
    assert certificate.context() is old
    now_s += 1
    certificate.refresh()
    assert certificate.context() is not old


def test_expired_link_of_the_present_chain_does_not_prevent_a_renewal(tmp_path: Path) -> None:
    file, expired = tmp_path / "gateway.pem", issued(1999)[0]
    file.write_bytes(issued(2090)[0] + expired)
    certificate = Certificate(file)
    file.write_bytes(issued(2100)[0] + expired)
    assert certificate.reload()
