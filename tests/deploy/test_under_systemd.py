"""The commands of the manual, on hosts that run a real systemd."""

import json
import re
from pathlib import Path

import pytest
import yaml

from tests.cluster.waits import wait_until
from tests.deploy.systemd_hosts import PIP_INSTALL, Host, Site, empty_hosts
from tests.deploy.wheels import gather_wheels, present_source
from tests.docs.pages import ROOT, blocks_of

pytestmark = [pytest.mark.release, pytest.mark.cluster, pytest.mark.timeout(900)]

UNITS = "zkv-coordinator zkv-node zkv-gateway"
COUNT = """
counted = mongo.shop.counts.find_one_and_update({"_id": 1}, {"$inc": {"n": 1}}, upsert=True, return_document=True)
print(rows.increment("n"), cache.incr("n"), counted["n"], mongo.is_mongos)
"""
INITIAL = "zkv init zkv1 zkv2 zkv3"
# With DynamicUser, systemd keeps the data of this unit in /var/lib/private/zkv.
EARLIER_UNIT = """
[Unit]
StartLimitIntervalSec=0

[Service]
Environment=ZKV_DATA=/var/lib/zkv/%i ZKV_CONFIG=/etc/zkv/zkv.toml
ExecStart=/opt/zkv/bin/zkv %i
Restart=on-failure
RestartSec=2
DynamicUser=yes
SupplementaryGroups=zkv-keys
StateDirectory=zkv/%i
StateDirectoryMode=0700
LimitNOFILE=65536

[Install]
WantedBy=multi-user.target
"""
# The steps to which "Older data" in upgrade.md refers.
LEAVE_EARLIER_UNITS = """
systemctl disable --now zkv@gateway zkv@node zkv@coordinator
mv /var/lib/private/zkv/coordinator /var/lib/private/zkv/node /srv/zkv
/opt/zkv/bin/zkv install - --data /srv/zkv
"""


def marked_blocks(page: str) -> list[str]:
    return [block.code for block in blocks_of(ROOT / "docs/operate" / page) if Path(__file__).name in block.note]


SET_UP, CHECK, CLIENTS = marked_blocks("deploy.md")


def install(site: Site, name: str, options: str = "", status: int = 0) -> str:
    bundle = (site.home / f"zkv-cluster/{name}.bundle").read_text()
    return site[name].run(f"/opt/zkv/bin/zkv install - {options}", bundle, status)


def set_up(site: Site, name: str, options: str = "") -> None:
    site[name].run(PIP_INSTALL)
    install(site, name, f"--data /srv/zkv {options}")


def as_admin(site: Site, script: str, status: int | None = 0) -> str:
    return site.run(f". zkv-cluster/admin.env; {script}", status=status)


def wait_for_probe(site: Site, address: str) -> None:
    command = f"curl --noproxy '*' -s -o /dev/null -w '%{{http_code}}' http://{address}"
    wait_until(lambda: site.run(command, status=None) == "200", f"{address} succeeds", within_s=120)


def count(site: Site, clients: str = CLIENTS) -> str:
    """Raise a counter by each kind of client."""
    site.run(CHECK)
    for name in site:
        wait_for_probe(site, f"{name}:7492/readyz")
    return site.run("cd zkv-cluster/clients; python -", clients + COUNT)


def wait_for_line(host: Host, options: str, text: str) -> None:
    wait_until(lambda: text in host.run(f"journalctl {options}"), f"the journal has {text!r}")


def test_page_makes_a_secured_cluster_that_survives_a_restart(tmp_path: Path) -> None:
    with empty_hosts(tmp_path, wheels=tmp_path / "wheels") as site:
        wheel = gather_wheels(present_source(tmp_path / "source"), "server", tmp_path / "wheels")
        assert SET_UP.count("zkv init") + len(site) * SET_UP.count("ssh ") == 7
        assert "warning" not in site.run(f"ZKV={wheel}; {SET_UP}")
        assert count(site) == "1 1 1 True"
        anonymous = "curl --noproxy '*' -si --cacert zkv-cluster/clients/ca.pem https://zkv2:7480/v1/tables"
        assert site.run(anonymous).startswith("HTTP/1.1 401")
        (scrape,) = [block.code for block in blocks_of(ROOT / "docs/operate/monitor.md") if block.language == "yaml"]
        for target in yaml.safe_load(scrape)["scrape_configs"][0]["static_configs"][0]["targets"]:
            wait_for_probe(site, f"{target}/metrics")
        first = site["zkv1"]
        assert "chmod" not in first.run(". /etc/zkv/admin.env; /opt/zkv/bin/zkv user list")

        as_admin(site, "echo changed-password | tee zkv-cluster/admin.password | zkv user passwd admin")
        assert "wrote" not in site.run(INITIAL)
        assert not re.search("wrote|started", install(site, "zkv1"))
        first.run("""echo 'audit-log = "/var/log/zkv/gateway/audit.log"' >> /etc/zkv/gateway.toml""")
        assert re.findall("restarted (.*)", install(site, "zkv1")) == ["zkv-gateway.service"]

        for host in site.values():
            host.power_off()
        for host in site.values():
            host.boot()
        assert count(site) == "2 2 2 True"
        wait_until(lambda: '"admin"' in first.run("cat /var/log/zkv/gateway/audit.log"), "the login is audited")


def test_units_do_what_the_page_says(tmp_path: Path) -> None:
    data, mount = "/mnt/a disk%i/zkv", "/mnt/a disk%i"
    with empty_hosts(tmp_path, 1) as site:
        host = site["zkv1"]
        site.run(f"{INITIAL}; ssh zkv1 'cat > /root/bundle' < zkv-cluster/zkv1.bundle")
        host.run(f"mkdir '{mount}'; mount --bind /disk '{mount}'; mkdir -pm 700 /home/ann")
        host.run("cd /home/ann; python3.14 -m venv '100%n zkv'; \"$PWD/100%n zkv/bin/pip\" install zkv")
        command = f"'/home/ann/100%n zkv/bin/zkv' install /root/bundle --data '{data}' --nodes 2 --workers 2"
        assert "cannot run zkv" in host.run(command, status=1)
        assert not (host.root / "etc/zkv").exists()
        host.run("cat > /etc/systemd/system/other.socket", "[Socket]\nListenStream=127.0.0.1:6379\nAccept=yes\n")
        host.run("systemctl start other.socket; chmod 755 /home/ann")
        assert "another program listens at 0.0.0.0:6379" in host.run(f"umask 077; {command}", status=1)
        assert f"on the disk at {mount}" in host.run(f"systemctl stop other.socket; {command}")
        assert host.run("systemd-analyze verify --man=no /usr/local/lib/systemd/system/zkv-*") == ""
        stored = {str(path.parent.relative_to(host.root)) for path in host.root.rglob("identity.json")}
        assert stored == {"disk/zkv/coordinator", "disk/zkv/node", "disk/zkv/node/+2"}
        check_view_of_gateway(host, data)

        host.run("systemctl restart zkv-coordinator; systemctl reload zkv-coordinator || true")
        wait_for_probe(site, "zkv1:7490/healthz")
        host.run("""echo 'log-level = "debug"' >> /etc/zkv/node.toml; systemctl reload zkv-node""")
        wait_for_line(host, "-u zkv-node -p info..info", "n1+2 SIGHUP: the log level is debug")
        host.run("echo wrong >> /etc/zkv/node.toml; systemctl reload zkv-node", status=1)
        wait_for_line(host, "-u zkv-node -p err", "is not TOML")
        assert " INFO " not in host.run("journalctl -p warning")
        assert "`wrong` is not a setting" in host.run(f"sed -i '$s/$/ = 1/' /etc/zkv/node.toml; {command}", status=1)

        host.run(f"sed -i '$d' /etc/zkv/node.toml; systemctl stop {UNITS} zkv-first-user; umount '{mount}'")
        host.run(f"systemctl start {UNITS}", status=1)
        assert "mount the disk" in host.run(command, status=1)
        assert host.run(f"ls -A '{mount}'") == ""
        host.run(f"mount --bind /disk '{mount}'; systemctl start zkv-node")
        wait_for_probe(site, "zkv1:7501/healthz")


def check_view_of_gateway(host: Host, data: str) -> None:
    """Run commands with the user, groups, mounts and variables of the gateway's process."""
    pid = host.run("systemctl show --property=MainPID --value zkv-gateway")
    status = dict(line.split(":", 1) for line in host.run(f"cat /proc/{pid}/status").splitlines())
    user, group, groups = (status[name].split() for name in ("Uid", "Gid", "Groups"))
    (variable,) = [one for one in host.run(f"cat /proc/{pid}/environ").split("\0") if one.startswith("TMPDIR=")]
    rights = f"--reuid={user[0]} --regid={group[0]} --groups={','.join(groups)}"
    inside = f"nsenter --target {pid} --mount setpriv {rights} env '{variable}'"
    host.run(f"{inside} cat /etc/zkv/admin.keys /etc/zkv/gateway.pem")
    for path in ("/etc/zkv/node.keys", f"{data}/node/identity.json"):
        assert "Permission denied" in host.run(f"{inside} cat '{path}'", status=1)
    assert host.run(f"{inside} python3.14 -c 'import tempfile; print(tempfile.gettempdir())'") == f"{data}/tmp/gateway"


def test_hosts_are_added_and_replaced(tmp_path: Path) -> None:
    with empty_hosts(tmp_path) as site:
        site.run(INITIAL)
        for name in ("zkv3", "zkv1", "zkv2"):
            set_up(site, name)
        assert count(site) == "1 1 1 True"
        as_admin(site, "echo changed-password | tee zkv-cluster/admin.password | zkv user passwd admin")

        site.add("zkv2")
        set_up(site, "zkv2")
        assert count(site) == "2 2 2 True"

        site.pop("zkv1").power_off()
        site.add("zkv5")
        site.run("zkv init zkv5 --replace zkv1")
        set_up(site, "zkv5")
        wait_for_probe(site, "zkv5:7500/readyz")
        for name in ("zkv2", "zkv3"):
            install(site, name)
        assert count(site, CLIENTS.replace("zkv1", "zkv5")) == "3 3 3 True"

        site.add("zkv4")
        assert site.run("zkv init zkv4").count("wrote") == 1
        set_up(site, "zkv4")
        assert count(site, CLIENTS.replace("zkv1:6379", "zkv4:6379").replace("zkv1", "zkv5")) == "4 4 4 True"
        assert "zkv4:7410" in as_admin(site, "zkv nodes --json")


def test_keys_are_replaced(tmp_path: Path) -> None:
    with empty_hosts(tmp_path) as site:
        site.run(SET_UP)
        assert count(site) == "1 1 1 True"
        for host in site.values():
            host.run("sed -i /^drain/d /etc/zkv/gateway.toml; systemctl kill --signal=KILL zkv-gateway")
        for _ in range(3):
            as_admin(site, "zkv health --wait 120; zkv keys rotate zkv-cluster/keys; zkv init")
            for name in site:
                install(site, name, "--new-keys")
        assert count(site) == "2 2 2 True"


def test_backups_run_as_a_service(tmp_path: Path) -> None:
    (example,) = [one.code for one in blocks_of(ROOT / "docs/operate/point-in-time.md") if "LOCATION=" in one.code]
    with empty_hosts(tmp_path) as site:
        site.run(SET_UP + CHECK)
        host = site["zkv1"]
        site.run("cat > zkv-cluster/backups.env", re.sub("LOCATION=.*", "LOCATION=/srv/backups/", example))
        host.run("install -d -o nobody /srv/backups; mkdir /etc/systemd/system/zkv-backups.service.d")
        drop_in = "[Service]\nUser=nobody\nReadWritePaths=/srv/backups\n"
        host.run("cat > /etc/systemd/system/zkv-backups.service.d/override.conf", drop_in)
        site.run(*marked_blocks("point-in-time.md"))
        wait_until(lambda: bool(host.run("find /srv/backups -type f -size +0")), "the service writes a backup")


def test_earlier_units_keep_their_data(tmp_path: Path) -> None:
    settings = Path(__file__).with_name("released_settings.toml")
    with empty_hosts(tmp_path) as site:
        site.run("zkv keys init zkv-cluster/keys; zkv init zkv1=rack1 zkv2=rack2 zkv3=rack3")
        for name, host in site.items():
            bundle = json.loads((site.home / f"zkv-cluster/{name}.bundle").read_text())
            own = re.sub(r'(?m)^((?:id|zone|advertise) = \[?"[a-z]+)1', rf"\g<1>{name[-1]}", settings.read_text())
            files = {name: (site.home / "zkv-cluster/keys" / name).read_text() for name in ("node.keys", "admin.keys")}
            for file, text in {**files, "zkv.toml": own, "tls.pem": bundle["certificate"]}.items():
                host.run(f"mkdir -p /etc/zkv; cat > /etc/zkv/{file}", text)
            host.run("cat > /etc/systemd/system/zkv@.service", EARLIER_UNIT)
            host.run(f"{PIP_INSTALL}; groupadd zkv-keys; chown root:zkv-keys /etc/zkv/*; chmod 640 /etc/zkv/*")
            host.run("systemctl enable --now zkv@coordinator zkv@node zkv@gateway")
        site.run(f"{CHECK}zkv role grant all admin '*'; zkv user add ann --role all < zkv-cluster/admin.password")
        clients, first = CLIENTS.replace("admin:", "ann:"), site["zkv1"]
        assert count(site, clients) == "1 1 1 False"
        identity = first.run("cat /var/lib/private/zkv/node/identity.json")

        assert "zkv@.service" in install(site, "zkv1", "--data /srv/zkv", status=1)
        first.run(LEAVE_EARLIER_UNITS, (site.home / "zkv-cluster/zkv1.bundle").read_text())
        assert first.run("cat /srv/zkv/node/identity.json") == identity
        assert count(site, clients.replace("zkv1,zkv2,zkv3", "zkv1")) == "2 2 2 True"
        wait_for_line(first, "-u zkv-first-user", "already has users")
