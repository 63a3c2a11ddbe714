"""Runs the examples of a page on a cluster like that of `zkv up`."""

import json
import os
import re
import subprocess
import sys
from contextlib import ExitStack
from pathlib import Path
from typing import NamedTuple

import pytest

from tests.docs.addresses import PORT, refusal
from tests.docs.pages import ROOT, blocks_of
from zkv.local.process_reaper import ProcessReaper
from zkv.testing import Cluster
from zkv.testing.ports import ClaimedPorts

_PAGE_S_MAX = 150
LANGUAGES = ("python", "sh", "console")
_GATEWAY_PORTS = {"6379", "27017", "7480", "5001", "5002", "5003"}


def running_code(page: Path, *languages: str) -> str:
    return "".join(block.code for block in blocks_of(page) if block.runs and block.language in languages)


def in_reading_order(root: Path) -> list[Path]:
    """The README, and then the other pages in the order of the site's navigation."""
    listed = re.findall(r"[\w/.-]+\.md$", (root / "mkdocs.yml").read_text(), re.MULTILINE)
    return [root / "README.md", *(root / "docs" / name for name in listed)]


def refusals(page: Path) -> list[str]:
    """What keeps the blocks of the page from running."""
    found = []
    for block in blocks_of(page):
        if block.runs and block.language not in LANGUAGES:
            found.append(f"line {block.line}: cannot run the language {block.language!r}")
        elif block.runs and (reason := refusal("\n".join(block.commands()) or block.code)):
            found.append(f"line {block.line} {reason}")
    return found


class Workplace(NamedTuple):
    """What a reader has after `zkv up`: a directory and a cluster. `ports` maps the pages' ports to the cluster's."""

    directory: Path
    cluster: Cluster
    ports: dict[str, int]


def start_workplace(stack: ExitStack, directory: Path, pages: list[Path], root: Path = ROOT) -> Workplace:
    """Start the processes of `zkv up` on free ports, and claim a port for each further one that the pages name."""
    (directory / "docs").symlink_to(root / "docs")
    wanted = {port for page in pages for port in PORT.findall(running_code(page, *LANGUAGES))}
    usual = {"7400": "coordinator", "7410": "node1", "7420": "node2", "7430": "node3"}
    others = sorted(wanted - {*usual, "7401", "6379", "27017", "7480"})
    ports = dict(zip(others, stack.enter_context(ClaimedPorts(len(others))).ports, strict=True))
    course = [f"--course=127.0.0.1:{ports[port]}" for port in ("5001", "5002", "5003") if port in ports]
    cluster = stack.enter_context(Cluster(data=directory / "data", options={"gateway1": course}))
    stack.callback(lambda: [cluster.kill(name) for name in cluster.running()])  # quicker than a clean stop
    addresses = {port: cluster.address_of(name) for port, name in usual.items()} | {"7401": cluster.publish_address}
    ports |= {port: int(address.rpartition(":")[2]) for port, address in addresses.items()}
    if wanted & _GATEWAY_PORTS:
        gateway = cluster.gateway()
        ports |= {"6379": gateway.redis_port, "27017": gateway.mongo_port, "7480": gateway.http_port}
    return Workplace(directory, cluster, ports)


def run_examples(page: Path, workplace: Workplace) -> None:
    """Run the blocks of the page in a new process. If one fails, the test fails with their output."""
    assert refusals(page) == []
    log_path = workplace.directory / ".log"
    environment = {name: text for name, text in os.environ.items() if not name.startswith("ZKV_")} | {
        "ZKV_ADDRESS": f"127.0.0.1:{workplace.ports['7400']}",
        "PATH": f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}",
        "PYTHONPATH": os.pathsep.join(filter(None, [os.environ.get("PYTHONPATH"), str(ROOT)])),
        "PYTHONSAFEPATH": "",  # a compiled build sets it, and the examples import the files that they have written
        "COLUMNS": "120",
    }
    with ExitStack() as stack, log_path.open("w") as log:
        reaper = ProcessReaper(None)  # ends the background jobs of the page
        stack.callback(reaper.dismiss)
        process = subprocess.run(
            [sys.executable, "-m", "tests.docs.runner", str(page), json.dumps(workplace.ports)],
            cwd=workplace.directory,
            env=environment,
            stdin=subprocess.DEVNULL,
            stdout=log,
            stderr=log,
            process_group=reaper.group,
            timeout=_PAGE_S_MAX,
            check=False,
        )
    if process.returncode:
        pytest.fail(log_path.read_text(), pytrace=False)
