"""The production layout of the manual: its settings on three hosts, each process started as its systemd unit does."""

import re
import shutil
from itertools import product
from pathlib import Path

import pytest
import redis
import trustme
import yaml

from tests.cluster.waits import wait_until
from tests.docs.pages import ROOT, blocks_of
from tests.packaging.containers import Machine, Sandbox, run_isolated
from tests.server.http_get import get
from zkv.net.keys import make_key_files

PASSWORD = "a-long-password"
PORTS = {"coordinator": 7490, "node": 7491, "gateway": 7492}


def three_hosts(directory: Path) -> None:
    (settings,) = [block.code for block in blocks_of(ROOT / "docs/operate/deploy.md") if block.language == "toml"]
    machine, authority = Machine(directory), trustme.CA()
    make_key_files(directory / "keys")
    hosts: dict[Sandbox, dict[str, Path]] = {}
    for number in (1, 2, 3):
        host, files = machine.sandbox(f"zkv{number}"), machine.volume(f"etc{number}")
        machine.set_name(host.name, host.address)
        own = re.sub(r'(?m)^((?:id|zone|advertise) = \[?"[a-z]+)1', rf"\g<1>{number}", settings)
        (files / "zkv.toml").write_text(own)
        authority.issue_cert(host.name).private_key_and_cert_chain_pem.write_to_path(files / "tls.pem")
        for name in ("node.keys", "admin.keys"):
            shutil.copy(directory / "keys" / name, files)
            (files / name).chmod(0o640)
        hosts[host] = {"/etc/zkv": files, "/var/lib/zkv": machine.volume(f"data{number}")}

    def start_all(*roles: str) -> None:
        for host, role in product(hosts, roles):
            variables = {"ZKV_CONFIG": "/etc/zkv/zkv.toml", "ZKV_DATA": f"/var/lib/zkv/{role}"}
            host.start(["zkv", role], variables, hosts[host])

    def are_ready(*roles: str) -> bool:
        return all(get(PORTS[role], "/readyz", host.name)[0] == 200 for host, role in product(hosts, roles))

    start_all(*PORTS)
    wait_until(lambda: are_ready("coordinator", "node"), "the cluster is ready", within_s=120)
    wait_until(lambda: "has no user" in get(PORTS["gateway"], "/readyz", "zkv1")[1], "the gateway waits for a user")
    add_user = f"zkv role grant all admin '*' && echo {PASSWORD} | zkv user add ann --role all"
    variables = {"ZKV_KEYS": "/etc/zkv/admin.keys", "ZKV_ADDRESS": "zkv1:7400"}
    assert host.start(["sh", "-c", add_user], variables, hosts[host]).wait() == 0
    wait_until(lambda: are_ready("gateway"), "the gateways are ready")
    (scrape,) = [block.code for block in blocks_of(ROOT / "docs/operate/monitor.md") if block.language == "yaml"]
    for target in yaml.safe_load(scrape)["scrape_configs"][0]["static_configs"][0]["targets"]:
        name, port = target.split(":")
        wait_until(lambda name=name, port=port: '"n3"' in get(int(port), "/metrics", name)[1], f"{target} reports n3")
    tls = {"ssl": True, "ssl_ca_data": authority.cert_pem.bytes().decode()}
    assert [redis.Redis(host.name, username="ann", password=PASSWORD, **tls).incr("n") for host in hosts] == [1, 2, 3]
    with pytest.raises(redis.AuthenticationError):
        redis.Redis("zkv1", **tls).incr("n")


@pytest.mark.release
@pytest.mark.cluster
def test_settings_of_the_page_make_a_secured_cluster(tmp_path: Path) -> None:
    run_isolated(three_hosts, tmp_path)
