"""The manual's unit of a worker, on a host that runs a real systemd."""

from pathlib import Path

import pytest

from tests.cluster.waits import wait_until
from tests.deploy.systemd_hosts import PIP_INSTALL, empty_hosts
from tests.docs.pages import ROOT, blocks_of

pytestmark = [pytest.mark.release, pytest.mark.cluster, pytest.mark.timeout(900)]

SHOP = """
import subprocess, zkv

app = zkv.App("shop", timeout_s=60)

@app.task
def ship(command: str) -> int:
    return subprocess.call(command, shell=True)
"""


def test_unit_restarts_a_killed_worker_and_lets_jobs_finish(tmp_path: Path) -> None:
    blocks = blocks_of(ROOT / "docs/guides/workers.md")
    unit, variables, enable = [block.code for block in blocks if Path(__file__).name in block.note]
    with empty_hosts(tmp_path) as site:
        host = site["zkv1"]

        def evaluate(code: str) -> str:
            python = "set -a; . /etc/shop/worker.env; cd /opt/shop; .venv/bin/python -"
            return host.run(python, f"from shop import *; print({code})")

        site.run("zkv init zkv1 zkv2 zkv3")
        for name in site:
            site[name].run(PIP_INSTALL)
            site.run(f"ssh root@{name} /opt/zkv/bin/zkv install - --data /srv/zkv < zkv-cluster/{name}.bundle")
        add_user = "zkv role grant shop write 'documents.shop.*'; echo the-password | zkv user add shop --role shop"
        site.run(f". zkv-cluster/admin.env; zkv health --wait 120; {add_user}")
        host.run(PIP_INSTALL.replace("/opt/zkv", "/opt/shop/.venv"))
        host.run("systemd-sysusers --inline 'u shop -'; mkdir /etc/shop; cat > /opt/shop/shop.py", SHOP)
        keys = (site.home / "zkv-cluster/clients/client.keys").read_text()
        host.run("cd /etc/shop; umask 077; cat > client.keys; chown shop client.keys", keys)
        host.run("umask 077; cat > /etc/shop/worker.env", variables)
        host.run("cat > /etc/systemd/system/shop-worker.service", unit)
        assert host.run("systemd-analyze verify --man=no shop-worker.service") == ""
        host.run(enable)
        assert evaluate("ship.enqueue('exit 3').result(timeout_s=60)") == "3"

        host.run("kill -KILL $(systemctl show shop-worker --value -p MainPID)")
        job = evaluate("ship.enqueue('touch /tmp/begun; until [ -e /tmp/go ]; do sleep 0.1; done').id")
        wait_until(lambda: "begun" in host.run("ls /tmp"), "the restarted worker runs the job", within_s=120)
        host.run("systemctl stop --no-block shop-worker")
        wait_until(lambda: "running jobs have 60 s" in host.run("journalctl -u shop-worker"), "the worker stops")
        host.run("touch /tmp/go; systemctl stop shop-worker")
        assert evaluate(f"app.job({job!r}).result(timeout_s=0)") == "0"
        assert host.run("systemctl show shop-worker --value -p Result") == "success"
