"""The directory that `zkv init` writes."""

from datetime import UTC, datetime, timedelta
from ipaddress import ip_address
from pathlib import Path

import pytest
from cryptography import x509
from cryptography.x509.verification import PolicyBuilder, Store

from zkv.deploy.bundle import parse_bundle
from zkv.deploy.cluster_directory import write_bundles
from zkv.deploy.host_list import with_hosts
from zkv.errors import InvalidRequest, StartError

NOW = datetime(2027, 1, 1, tzinfo=UTC)
HOSTS = ["a", "10.0.0.2", "[fd00::3]"]


def contents(directory: Path) -> dict[str, str]:
    return {str(path.relative_to(directory)): path.read_text() for path in directory.rglob("*") if path.is_file()}


def test_repetition_changes_only_what_is_new_or_due(tmp_path: Path) -> None:
    def changes(hosts: list[str], days: int = 0) -> set[str]:
        before = contents(tmp_path)
        write_bundles(tmp_path, hosts, NOW + timedelta(days))
        return {name for name, _ in contents(tmp_path).items() ^ before.items()}

    changes(HOSTS)
    assert changes(HOSTS[::-1], days=300) == set()
    assert changes(["d"], days=300) == {"cluster.json", "d.bundle", "clients/addresses.txt"}
    assert changes([], days=400) == {"cluster.json", "a.bundle", "10.0.0.2.bundle", "fd00::3.bundle"}


def test_secrets_are_private_and_the_password_is_in_no_bundle(tmp_path: Path) -> None:
    write_bundles(tmp_path, HOSTS, NOW)
    files = contents(tmp_path)
    public = {name for name in files if (tmp_path / name).stat().st_mode & 0o077}
    assert public == {"clients/ca.pem", "clients/addresses.txt"}
    assert "PRIVATE" not in files["clients/ca.pem"]
    assert [name for name in files if files["admin.password"].strip() in files[name]] == ["admin.password"]


def test_certificate_passes_a_strict_check_for_each_name(tmp_path: Path) -> None:
    write_bundles(tmp_path, HOSTS, NOW)
    write_bundles(tmp_path, [], NOW, tls_names=["db.example"])
    pem = parse_bundle((tmp_path / "fd00::3.bundle").read_bytes(), "").certificate.encode()
    store = Store(x509.load_pem_x509_certificates((tmp_path / "clients/ca.pem").read_bytes()))
    for name in (x509.DNSName("db.example"), x509.IPAddress(ip_address("fd00::3"))):
        verifier = PolicyBuilder().store(store).time(NOW).build_server_verifier(name)
        assert len(verifier.verify(x509.load_pem_x509_certificate(pem), [])) == 2


@pytest.mark.parametrize("lost", ["cluster.json", "keys/node.keys"])
def test_lost_secret_is_not_made_again(lost: str, tmp_path: Path) -> None:
    write_bundles(tmp_path, HOSTS, NOW)
    (tmp_path / lost).unlink()
    before = contents(tmp_path)
    with pytest.raises(StartError, match=lost):
        write_bundles(tmp_path, HOSTS, NOW)
    assert contents(tmp_path) == before


@pytest.mark.parametrize("third", ["A", "../c", "c:22", "root@c", "0.0.0.0", "localhost", "c=\n", "c..d"])
def test_wrong_host_writes_nothing(third: str, tmp_path: Path) -> None:
    with pytest.raises(InvalidRequest):
        write_bundles(tmp_path, ["a", "b", third], NOW)
    assert contents(tmp_path) == {}


def test_coordinators_are_in_different_zones() -> None:
    hosts = with_hosts([], ["a=1", "b=1", "c=2", "d=2", "e=3"])
    assert [host.name for host in hosts if host.has_coordinator] == ["a", "c", "e"]


def test_removed_host_leaves_all_files_and_its_number_is_not_used_again(tmp_path: Path) -> None:
    write_bundles(tmp_path, [*HOSTS, "gone.example", "e"], NOW)
    assert not any(write_bundles(tmp_path, [], NOW, removed=["GONE.example"]).values())
    before = contents(tmp_path)
    assert "gone.example" not in str(before)
    for name, reason in {"a": "coordinators", "gone.example": "is no host"}.items():
        with pytest.raises(InvalidRequest, match=reason):
            write_bundles(tmp_path, [], NOW, removed=["e", name])
    assert contents(tmp_path) == before
    write_bundles(tmp_path, [], NOW, removed=["e"])
    assert [host.number for host in write_bundles(tmp_path, ["f"], NOW)] == [1, 2, 3, 6]
