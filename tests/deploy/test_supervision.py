"""The processes of one host under a real systemd, when a child is stuck or a file is unusable for its unit."""

from pathlib import Path

import pytest

from tests.cluster.waits import wait_until
from tests.deploy.systemd_hosts import PIP_INSTALL, empty_hosts

pytestmark = [pytest.mark.release, pytest.mark.cluster, pytest.mark.timeout(900)]

INSTALL = "/opt/zkv/bin/zkv install /root/bundle --data /srv/zkv --nodes 2"


def test_only_the_stuck_process_is_restarted(tmp_path: Path) -> None:
    with empty_hosts(tmp_path, 1) as site:
        host = site["zkv1"]

        def pids() -> set[str]:
            return set(host.run("cat /sys/fs/cgroup/system.slice/zkv-{node,gateway}.service/cgroup.procs || :").split())

        site.run("zkv init zkv1 zkv2 zkv3; ssh zkv1 'cat > /root/bundle' < zkv-cluster/zkv1.bundle")
        host.run(f"{PIP_INSTALL}; {INSTALL}")
        host.run(f"""echo 'watchdog = "5s"' | tee -a /etc/zkv/node.toml /etc/zkv/gateway.toml; {INSTALL}""")
        assert host.run("systemctl show --property=OOMPolicy --value zkv-node") == "continue"
        before = pids()

        host.run("""echo 'audit-log = "/var/tmp/audit.log"' >> /etc/zkv/node.toml""")
        assert "refuses its settings: zkv: cannot write the audit log" in host.run(INSTALL, status=1)
        host.run("systemctl reload zkv-node", status=1)
        host.run("sed -i '$d' /etc/zkv/node.toml; systemctl reload zkv-node")
        assert pids() == before

        stuck = set(host.run("cat /srv/zkv/node/+2/pid; echo; systemctl show -p MainPID --value zkv-gateway").split())
        host.run(f"kill -STOP {' '.join(stuck)}")
        wait_until(lambda: not stuck & pids() and len(pids()) == len(before), "both run again", within_s=60)
        assert before - pids() == stuck
