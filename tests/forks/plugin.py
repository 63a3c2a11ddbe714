"""Makes `Cluster` fork its processes from fork servers, which saves most of the CPU time of a start.

A process gets a real interpreter if its test is in WITH_INTERPRETERS, if its command is not the usual one, as for an
old release, or if its test has changed a variable that an import could read. `--no-forks` gives one to every process.
"""

import atexit
import os
import sys
from collections.abc import Mapping
from fnmatch import fnmatch
from pathlib import Path
from threading import Lock
from typing import BinaryIO

import pytest

from tests.forks.client import ForkServer
from zkv.testing.cluster import Cluster

# These test the start, signals, limits, memory or surroundings of a process, or read its command line.
WITH_INTERPRETERS = (
    "tests/bench/*",
    "tests/chaos/*",
    "tests/cluster/test_distant_operations.py",
    "tests/cluster/test_process_faults.py",
    "tests/cluster/test_proxied.py",
    "tests/cluster/test_security.py",
    "tests/cluster/test_smoke.py",
    "tests/cluster/test_surroundings.py",
    "tests/fuzz/test_sockets.py",
    "tests/gateway/http/test_large_replies.py",
    "tests/gateway/test_failed_starts.py",
    "tests/hosts/*",
    "tests/testing/*",
)
SERVER_IMPORTS = """
import zkv.cli.main, zkv.cli.processes.coordinator, zkv.cli.processes.node, zkv.server.machine_nodes, zkv.server.run
"""
GATEWAY_IMPORTS = """
import zkv.cli.main, zkv.cli.processes.gateway, zkv.gateway.run, zkv.gateway.workers.parent
for protocol in zkv.gateway.service.PROTOCOLS:
    zkv.gateway.service.load_service(protocol)
"""
_READ_AFTER_IMPORTS = ("ZKV_", "AWS_", "PYTEST_")  # prefixes of variables


class Forks:
    """The fork servers of one process of pytest. Each starts at its first use."""

    def __init__(self) -> None:
        self._directory = Path.cwd()
        self._variables = _read_by_imports(os.environ)
        self._servers: dict[str, ForkServer] = {}
        self._starting = Lock()
        self.is_allowed = False
        self._launch_interpreter = Cluster._launch
        Cluster._launch = staticmethod(self._launch)
        atexit.register(self._close)  # this runs after the `stop` of each cluster, which is registered later

    @pytest.hookimpl(tryfirst=True)
    def pytest_runtest_setup(self, item: pytest.Item) -> None:
        file = item.nodeid.partition("::")[0]
        self.is_allowed = not any(fnmatch(file, pattern) for pattern in WITH_INTERPRETERS)

    def _launch(self, command: list[str], output: BinaryIO, environment: Mapping[str, str], group: int) -> object:
        is_usual = command[:3] == [sys.executable, "-m", "zkv"] and _read_by_imports(environment) == self._variables
        if not (self.is_allowed and is_usual):
            return self._launch_interpreter(command, output, environment, group)
        imports = GATEWAY_IMPORTS if command[3] == "gateway" else SERVER_IMPORTS
        with self._starting:
            if imports not in self._servers:
                self._servers[imports] = ForkServer(imports, self._directory)
        return self._servers[imports].start(command, output, environment, group)

    def _close(self) -> None:
        for server in self._servers.values():
            server.close()


def _read_by_imports(environment: Mapping[str, str]) -> dict[str, str]:
    return {name: text for name, text in environment.items() if not name.startswith(_READ_AFTER_IMPORTS)}
