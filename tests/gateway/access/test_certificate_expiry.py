"""The expiry time of a gateway's certificate."""

from datetime import UTC, datetime
from pathlib import Path

import pytest

from tests.gateway.access.certificates import AUTHORITY
from zkv.gateway.access.certificate import Certificate
from zkv.gateway.access.certificate_expiry import earliest_expiry_s


def issued(year: int) -> tuple[bytes, float]:
    """A key with its certificate, and when that expires."""
    expiry = datetime(year, 3, 4, 5, 6, 7, tzinfo=UTC)
    made = AUTHORITY.issue_cert("localhost", not_before=datetime(1990, 1, 1, tzinfo=UTC), not_after=expiry)
    return made.private_key_and_cert_chain_pem.bytes(), expiry.timestamp()


@pytest.mark.parametrize("year", [1999, 2049, 2050])  # from 2050 on, the year has four digits
def test_the_earliest_of_a_chain_counts(year: int) -> None:
    pem, expiry_s = issued(year)
    assert earliest_expiry_s(issued(2100)[0] + pem) == expiry_s


def test_a_renewal_shows_without_a_connection_and_a_broken_one_does_not(tmp_path: Path) -> None:
    file, (first, first_s), (second, second_s) = tmp_path / "gateway.pem", issued(2030), issued(2060)
    file.write_bytes(first)
    certificate = Certificate(file)
    assert certificate.expiry_s() == first_s
    for content in (second, second[:-200]):
        file.write_bytes(content)
        certificate.refresh()
        assert certificate.expiry_s() == second_s
