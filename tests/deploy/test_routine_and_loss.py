"""An app's cluster under systemd, from the last release through routine work to the loss of all hosts.

The commands come from the manual, and pip installs real wheels. `pytest -s` shows the steps.
"""

import json
import re
import shutil
import subprocess
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from datetime import datetime
from pathlib import Path

import pytest

from tests.cluster.released_cluster import LAST_RELEASE, extract_files
from tests.cluster.waits import wait_until
from tests.deploy.systemd_hosts import OPERATOR, Host, Site, empty_hosts
from tests.deploy.wheels import PROJECT_FILES, gather_wheels, present_source
from tests.docs.pages import ROOT, blocks_of

pytestmark = [pytest.mark.release, pytest.mark.cluster, pytest.mark.timeout(1800)]

S3 = f"from tests.backup.s3_mock import MockS3; MockS3(('{OPERATOR}', 9000)).serve_forever()"
AS_ADMIN = ". zkv-cluster/admin.env;"
APP_ADDRESS = "zkv://shop:password@zkv1:7400,zkv2:7400,zkv3:7400/?keys=zkv-cluster/clients/client.keys"
AS_APP = f"export ZKV_ADDRESS='{APP_ADDRESS}' PYTHONSAFEPATH=;"  # the app is in the working directory
AS_SERVICE = 'set -a; eval "$(grep -v ^OPTIONS= /etc/zkv/backups.env)"; PATH=/opt/zkv/bin;'


def block(page: str, text: str, source: Path = ROOT) -> str:
    return next(one.code for one in blocks_of(source / "docs/operate" / page) if text in one.code)


def step(text: str) -> None:
    print(time.strftime("%H:%M:%S"), text, flush=True)  # noqa: T201


class Operator:
    """Runs the steps. A fault after which they can go on is added to `faults`, so that one run shows them all."""

    def __init__(self, site: Site, stack: ExitStack) -> None:
        self.site, self.stack = site, stack
        self.faults: list[str] = []
        self.app: list[subprocess.Popen[bytes]] = []
        self.install_all = block("deploy.md", "install - <")
        shutil.copy(Path(__file__).with_name("ordering_app.py"), site.home)
        (site.home / "orders").touch()
        (site.home / "worker.log").touch()

    def expect(self, holds: object, fault: str) -> None:
        if not holds:
            step(f"FAULT: {fault}")
            self.faults.append(fault)

    def run(self, script: str, status: int | None = 0) -> str:
        output = self.site.run(script, status=status)
        for line in re.findall(r"(?m)^(?:zkv:|warning|wait|restarted|Successfully|.*restored).*", output):
            step(f"    {line}")
        return output

    def start(self, script: str) -> subprocess.Popen[bytes]:
        process = self.stack.enter_context(subprocess.Popen([*self.site.shell, "-ec", script]))
        self.stack.callback(process.kill)
        return process

    def orders(self) -> set[str]:
        return set((self.site.home / "orders").read_text().split())

    def worker_starts(self) -> int:
        return (self.site.home / "worker.log").read_text().count("runs the jobs of")

    def restart_app(self, source: Path = ROOT) -> None:
        """Start the app and its worker with this release, and with the present keys."""
        self.stop_app()
        before, start = self.orders(), f"{AS_APP} export PYTHONPATH={source}; exec"
        starts = self.worker_starts()
        self.app = [
            self.start(f"{start} python -c 'from ordering_app import *; place_orders()' >> orders"),
            self.start(f"{start} zkv worker ordering_app 2>> worker.log"),
        ]
        wait_until(lambda: self.orders() > before, "the app takes orders", within_s=60)
        wait_until(lambda: self.worker_starts() > starts, "the worker runs, and so handles SIGTERM", within_s=60)

    def stop_app(self) -> None:
        while self.app:
            process = self.app.pop()
            process.terminate()
            self.expect(process.wait(90) == 0, f"this has failed: {process.args[-1]}")

    def processes(self, *names: str) -> list[str]:
        return [self.site[name].run("systemctl show -p MainPID zkv-{coordinator,node,gateway}") for name in names]

    def backups_until_now(self) -> list[dict]:
        """Wait for a point that has all writes so far, and return the list of backups."""
        late_s, backups = time.time() + 2, []  # a point's time is the end of its snapshot

        def has_point() -> bool:
            backups[:] = json.loads(self.site["zkv1"].run(f"{AS_SERVICE} zkv backups list $LOCATION --json"))
            ends = [datetime.fromisoformat(span["to"]) for one in backups for span in one["ranges"]]
            return any(end.timestamp() > late_s for end in ends)

        wait_until(has_point, "the service saves a point", within_s=60)
        return backups

    def copy_packages(self, source: Host) -> None:
        """Spare the other hosts the half minute in which pip would compile the same packages as on zkv1."""
        for name in ("zkv2", "zkv3"):
            subprocess.run(["cp", "-a", source.root / "opt", self.site[name].root], check=True)

    def set_up_last_release(self, source: Path, wheel: str) -> None:
        site, as_old = self.site, f"export PYTHONPATH={source} ZKV={wheel};"
        init, _, pip, *for_host, _ = block("deploy.md", "zkv init", source).splitlines()
        # No load balancer needs the gateways' delay of ten seconds at each restart.
        for_host.append("ssh $host 'sed -i /^drain/d /etc/zkv/gateway.toml; systemctl kill -s KILL zkv-gateway'")
        site.run(f"{as_old} {init}; host=zkv1; {pip}")
        self.copy_packages(site["zkv1"])
        with ThreadPoolExecutor() as pool:
            list(pool.map(lambda name: site.run(f"{as_old} host={name}; {';'.join(for_host)}"), site))
        wait_until(lambda: "first-user" not in site["zkv1"].run("ls /srv/zkv/gateway"), "admin exists", within_s=120)
        add_user = "zkv role grant shop write 'documents.shop.*'; echo password | zkv user add shop --role shop"
        site.run(f"{as_old} {AS_ADMIN} zkv health --wait 120; zkv tune --grace 1234; {add_user}")

        self.start(f'PYTHONPATH={ROOT} exec python -c "{S3}"')
        settings = block("point-in-time.md", "LOCATION=", source).replace("BUCKET", "bucket")
        site.run("cat > zkv-cluster/backups.env", f"{settings}AWS_ENDPOINT_URL=http://{OPERATOR}:9000\n")
        site.run(f"{as_old} {block('point-in-time.md', 'enable', source)}")
        self.restart_app(source)
        self.backups_until_now()

    def restart_all(self, script: str) -> None:
        restarted = re.findall(r"(?m)^restarted zkv-(\w+)", self.run(script))
        expected = ["backups", *3 * ["coordinator", "node", "gateway"]]
        self.expect(sorted(restarted) == sorted(expected), f"the loop has restarted {restarted}")
        self.restart_app()

    @contextmanager
    def node_setting(self, line: str) -> Iterator[None]:
        for host in self.site.values():
            host.run("cat >> /etc/zkv/node.toml", f"{line}\n")
        yield
        for host in self.site.values():
            host.run("sed -i '$d' /etc/zkv/node.toml")

    def misspell_a_setting(self) -> None:
        before = self.processes(*self.site)
        with self.node_setting('block-cache-size = "64MiB"'):
            output = self.run(self.install_all, status=None)
        self.expect(output.count("is not a setting") == 1, f"the loop has not stopped at the first host: {output}")
        self.expect(self.processes(*self.site) == before, "a misspelt setting has stopped a process")

    def install_while_a_host_is_down(self) -> None:
        before = self.processes("zkv1", "zkv2")
        with self.node_setting('block-cache = "64MiB"'):
            self.site["zkv3"].power_off()
            output = self.run(self.install_all.replace("install -", "install - --wait 5s"), status=None)
            self.site["zkv3"].boot()
        self.expect(output.count("was not restarted") == 1, f"the loop has not stopped at the first host: {output}")
        self.expect(self.processes("zkv1", "zkv2") == before, "a process was stopped while a host was down")
        self.run(f"{AS_ADMIN} zkv health --wait 120")

    def lose_all_hosts(self) -> None:
        self.stop_app()
        self.run(f"{AS_APP} python -c 'from ordering_app import *; print(place_order())' >> orders")  # its job waits
        backups = self.backups_until_now()
        self.expect([len(one["ranges"]) for one in backups] == [1], f"the backup has a gap: {backups}")
        failed = re.findall(r".*(?:WARNING|ERROR|Traceback).*", (self.site.home / "worker.log").read_text())
        self.expect(not failed, f"the worker has had failures: {failed}")
        self.site.close()
        lost = self.site["zkv2"]
        for name in list(self.site):
            self.site.add(name)
        self.copy_packages(lost)

    def check_the_new_cluster(self) -> None:
        self.restart_app()
        orders, shipped = self.orders(), f"{AS_APP} python -c 'from ordering_app import *; print_shipped()'"
        wait_until(lambda: orders <= set(self.site.run(shipped).split()), "all orders are shipped", within_s=60)
        self.expect(json.loads(self.run(f"{AS_ADMIN} zkv tune --json"))["grace_s"] == 1234, "a tuned setting is lost")
        backups = self.backups_until_now()
        self.expect([one["owner"] for one in backups] == [False, True], f"the location is not adopted: {backups}")
        self.run(f"{AS_ADMIN} zkv health --strict --wait 60")
        self.stop_app()

    def break_the_backup_service(self) -> None:
        def warns() -> bool:
            return "backup has failed" in self.site.run(f"{AS_ADMIN} zkv health", status=None)

        host, install = self.site["zkv1"], "ssh zkv1 /opt/zkv/bin/zkv install - < zkv-cluster/zkv1.bundle"
        host.run("mv /etc/zkv/backup.key /root")
        self.expect(re.search("has ended: .*backup.key", self.run(install, status=1)), "install gives no reason")
        self.expect("backup.key" in host.run("journalctl -u zkv-backups -p warning"), "the journal has no reason")
        wait_until(warns, "health warns", within_s=60)
        host.run("mv /root/backup.key /etc/zkv")
        self.run(install)
        wait_until(lambda: not warns(), "the warning ends", within_s=60)
        self.expect("started" not in self.run(install), "a repeated installation restarts a process")


def test_app_survives_routine_work_and_returns_after_a_total_loss(tmp_path: Path) -> None:
    wheels, old = tmp_path / "wheels", tmp_path / "old"
    with empty_hosts(tmp_path, wheels=wheels) as site, ExitStack() as stack:
        step("build the wheels")
        extract_files(LAST_RELEASE, old, "zkv", "docs/operate", *PROJECT_FILES)
        old_wheel = gather_wheels(old, "server", wheels)
        as_new = f"ZKV={gather_wheels(present_source(tmp_path / 'new'), 'server', wheels)};"
        operator = Operator(site, stack)
        step("set up the last release by its manual")
        operator.set_up_last_release(old, old_wheel)
        step("upgrade")
        operator.restart_all(f"{as_new} {AS_ADMIN} {block('upgrade.md', '|| break')}")
        step("misspell a setting")
        operator.misspell_a_setting()
        step("install while a host is down")
        operator.install_while_a_host_is_down()
        for number in (1, 2, 3):
            step(f"rotate the keys, round {number}")
            install = operator.install_all.replace("install -", "install - --new-keys")
            operator.restart_all(f"{AS_ADMIN} zkv keys rotate zkv-cluster/keys; zkv init; {install}")
        step("lose all hosts")
        operator.lose_all_hosts()
        for one in blocks_of(ROOT / "docs/operate/total-loss.md"):
            step(f"total-loss.md, line {one.line}")
            operator.run(f"{as_new} {one.code}")
        step(f"check the new cluster, which must have {len(operator.orders())} orders")
        operator.check_the_new_cluster()
        step("break the backup service")
        operator.break_the_backup_service()
        assert not operator.faults
