"""Runs the manual's commands for three hosts with keys, a user and a gateway. 127.0.0.1 to 3 stand for the hosts."""

import http.client
import os
import re
import signal
import subprocess
import sys
from collections import defaultdict
from collections.abc import Iterator
from contextlib import closing, suppress
from pathlib import Path

import pytest

from tests.cluster.waits import wait_until
from tests.docs.pages import ROOT, blocks_of
from zkv.testing.ports import ClaimedPorts

pytestmark = [
    pytest.mark.cluster,
    pytest.mark.skipif(sys.platform != "linux", reason="other systems have no address 127.0.0.2"),
]

HOSTS = (1, 2, 3)
COMMANDS = {"zkv": f'exec "{sys.executable}" -m zkv "$@"', "scp": 'exec cp "$1" .'}  # no host is contacted


@pytest.fixture
def ports() -> Iterator[dict[str, int]]:
    """A free port of this machine for each port of the page, which all hosts use."""
    with ClaimedPorts(5) as claimed:
        free = iter(claimed.ports)
        yield defaultdict(lambda: next(free))


@pytest.fixture
def directory(tmp_path: Path) -> Path:
    (tmp_path / "bin").mkdir()
    for name, script in COMMANDS.items():
        (tmp_path / "bin" / name).write_text(f"#!/bin/sh\n{script}\n")
        (tmp_path / "bin" / name).chmod(0o755)
    return tmp_path


def local(block: str, ports: dict[str, int]) -> str:
    """The commands, with each address replaced by one of this machine."""

    def address(found: re.Match[str]) -> str:
        host, port, publish = found.groups()
        text = f"127.0.0.{host}:{ports[port]}"
        return f"{text}/{ports[publish]}" if publish else text

    return re.sub(r"10\.0\.0\.(\d):(\d+)(?:/(\d+))?", address, block)


def run(block: str, directory: Path) -> tuple[str, list[int]]:
    """Run the commands. Returns their output, and the processes that still run in the background."""
    environment = os.environ | {"PATH": f"{directory / 'bin'}{os.pathsep}{os.environ['PATH']}"}
    (directory / "output").unlink(missing_ok=True)  # the processes of earlier blocks still log into that file
    with (directory / "output").open("w") as output:
        script = f"set -e\n{block}\njobs -p > jobs"
        subprocess.run(
            ["bash", "-c", script], cwd=directory, env=environment, stdout=output, stderr=output, check=False
        )
    return (directory / "output").read_text(), [int(line) for line in (directory / "jobs").read_text().split()]


def marked_blocks(page: str) -> list[str]:
    return [block.code for block in blocks_of(ROOT / "docs/operate" / page) if Path(__file__).name in block.note]


def status_without_login(port: int) -> int | None:
    with closing(http.client.HTTPConnection("127.0.0.1", port, timeout=10)) as connection, suppress(ConnectionError):
        connection.request("GET", "/v1/tables")
        return connection.getresponse().status
    return None


def test_pages_set_up_a_secured_cluster(directory: Path, ports: dict[str, int]) -> None:
    prepare, on_each_host, use, gateway = marked_blocks("processes.md")
    (add_user,) = marked_blocks("security.md")
    assert len((prepare + on_each_host + use + gateway).splitlines()) <= 10
    output, _ = run(prepare, directory)
    assert "admin.keys" in output
    started: list[int] = []
    try:
        for host in HOSTS:
            started += run(local(on_each_host.replace("$N", str(host)), ports), directory)[1]
        assert len(started) == 2 * len(HOSTS)
        wait_until(
            lambda: run(local(use, ports), directory)[0].endswith("\nhello\n"), "the page's client reads its entry"
        )
        assert "accepts only clients with keys" in run(local(use, ports).replace("ZKV_KEYS=", "X="), directory)[0]
        variables = use.splitlines(keepends=True)[0]
        password = "export ZKV_PASSWORD=a-long-password; exec <<< $ZKV_PASSWORD\n"
        assert "default" in run(local(variables + password + add_user, ports), directory)[0]
        started += run(local(variables + gateway, ports), directory)[1]
        wait_until(lambda: status_without_login(ports["7480"]) == 401, "the gateway asks for a login")
    finally:
        for process in started:
            os.kill(process, signal.SIGKILL)
