"""The directory of `zkv init`. `cluster.json`, `keys` and the password are made once; the rest follows from them."""

import secrets
import shlex
from collections.abc import Sequence
from datetime import datetime
from pathlib import Path
from typing import Final

import msgspec

from zkv.core.access.rules import User
from zkv.core.access.scram import SALT_BYTES, make_verifier
from zkv.deploy import certificates
from zkv.deploy.bundle import GATEWAY_PORTS, Bundle, Host, cluster_address
from zkv.deploy.host_list import checked_name, with_hosts, with_replacement, without_hosts
from zkv.deploy.private_files import as_json, write_file
from zkv.errors import StartError
from zkv.net.keys import ADMIN_FILE, CLIENT_FILE, NODE_FILE, make_key_files, read_keys

FIRST_USER: Final = "admin"  # also the name of its role
PASSWORD_FILE: Final = "admin.password"
_RECORD: Final = "cluster.json"


class _Cluster(msgspec.Struct, forbid_unknown_fields=True):
    """The content of `cluster.json`. All certificates also have `tls_names`; they are listed by the host's name."""

    authority: str
    first_user: User
    hosts: list[Host] = []
    tls_names: list[str] = []
    certificates: dict[str, str] = {}
    removed_hosts: int = 0


def write_bundles(
    directory: Path,
    arguments: Sequence[str],
    now: datetime,
    *,
    replaced: str = "",
    tls_names: Sequence[str] = (),
    removed: Sequence[str] = (),
) -> dict[Host, bool]:
    """Create or update the directory, with the hosts in `arguments`. Return for each host whether its bundle changed.

    Raises InvalidRequest before any change, StartError or OSError. An interrupted call can be repeated.
    """
    cluster = _read(directory)
    known = cluster.hosts if cluster is not None else []
    removals = cluster.removed_hosts if cluster is not None else 0
    named = with_replacement(known, replaced, arguments) if replaced else with_hosts(known, arguments, removals)
    hosts = without_hosts(named, removed)
    tls_names = [*map(checked_name, tls_names)]
    cluster = cluster or _create(directory, now)
    keys = {name: as_json(read_keys(directory / "keys" / name)) for name in (NODE_FILE, ADMIN_FILE, CLIENT_FILE)}
    cluster.hosts, cluster.tls_names = hosts, sorted({*cluster.tls_names, *tls_names})
    cluster.removed_hosts = removals + len(named) - len(hosts)
    cluster.certificates = {host.name: _certificate(cluster, host, now) for host in hosts}
    for host in known:
        if host.name not in cluster.certificates:
            bundle_path(directory, host).unlink(missing_ok=True)
    write_file(directory / _RECORD, as_json(cluster))
    _write_for_clients(directory, cluster, keys[CLIENT_FILE])
    coordinators, changes = [host for host in hosts if host.has_coordinator], {}
    for host in hosts:
        certificate = cluster.certificates[host.name]
        bundle = Bundle(host, coordinators, keys[NODE_FILE], keys[ADMIN_FILE], certificate, cluster.first_user)
        changes[host] = write_file(bundle_path(directory, host), as_json(bundle))
    return changes


def bundle_path(directory: Path, host: Host) -> Path:
    """Return the file of a host's bundle."""
    return directory / f"{host.name.strip('[]')}.bundle"


def _read(directory: Path) -> _Cluster | None:
    path = directory / _RECORD
    if not path.exists() and not any(directory.glob("*.bundle")):
        return None
    try:
        return msgspec.json.decode(path.read_bytes(), type=_Cluster)
    except FileNotFoundError, ValueError:
        raise StartError(f"{path} is missing or damaged", advice="restore it from your copy of the directory") from None


def _create(directory: Path, now: datetime) -> _Cluster:
    """Make the secrets of a new cluster. Keys and a password that are already there are used."""
    directory.mkdir(mode=0o700, parents=True, exist_ok=True)
    if not (directory / "keys" / NODE_FILE).exists():
        make_key_files(directory / "keys")
    password = directory / PASSWORD_FILE
    if not password.exists():
        write_file(password, f"{secrets.token_hex(16)}\n")
    verifier = make_verifier(password.read_text().rstrip("\r\n"), secrets.token_bytes(SALT_BYTES))
    return _Cluster(certificates.new_authority(now), User(FIRST_USER, (FIRST_USER,), verifier))


def _certificate(cluster: _Cluster, host: Host, now: datetime) -> str:
    present, names = cluster.certificates.get(host.name), sorted({host.name, *cluster.tls_names})
    if present is not None and certificates.can_stay(present, names, now):
        return present
    return certificates.issue(cluster.authority, names, now)


def _write_for_clients(directory: Path, cluster: _Cluster, client_keys: str) -> None:
    """Write the variables for administrators, and the clients' bundle, which permits nothing without a password."""
    address, admin_keys = cluster_address(cluster.hosts), directory.absolute() / "keys" / ADMIN_FILE
    variables = f"export ZKV_ADDRESS={shlex.quote(address)}\nexport ZKV_KEYS={shlex.quote(str(admin_keys))}\n"
    write_file(directory / "admin.env", variables)
    gateways = {kind: [f"{host.name}:{port}" for host in cluster.hosts] for kind, port in GATEWAY_PORTS.items()}
    lines = [f"zkv://USER@{address}/?keys={CLIENT_FILE}"]
    lines += [f"mongodb://USER:PASSWORD@{','.join(gateways['mongos'])}/?tls=true&tlsCAFile=ca.pem"]
    lines += [f"rediss://USER:PASSWORD@{one}?ssl_ca_certs=ca.pem" for one in gateways["redis"]]
    lines += [f"https://{one}" for one in gateways["http"]]
    clients = directory / "clients"
    clients.mkdir(exist_ok=True)
    write_file(clients / CLIENT_FILE, client_keys)
    write_file(clients / "ca.pem", certificates.without_key(cluster.authority), 0o644)
    write_file(clients / "addresses.txt", "\n".join(lines) + "\n", 0o644)
