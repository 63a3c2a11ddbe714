"""Runs an application of `examples/` under `honcho start`, sends it requests, and kills its processes."""

import json
import os
import re
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from http.client import HTTPConnection, HTTPException
from pathlib import Path
from typing import Self

from tests.cluster.waits import wait_until
from zkv.testing.ports import ClaimedPorts

_WEB_OFFSET = 90


class RunningExample:
    """The processes of the Procfile in `source`: all, or those with these `names`."""

    def __init__(self, directory: Path, source: Path, address: str, web_port: int, *names: str) -> None:
        self.address, self.log = address, directory / "honcho.log"
        self.data, self._web_port = directory / "data", web_port
        self.failures: list[object] = []
        environment = os.environ | {
            "PATH": f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}",
            "ZKV_ADDRESS": address,
            "ZKV_DATA": str(self.data),
            "ZKV_PORT": address.rpartition(":")[2],
            "WEB_PORT": str(web_port),
        }
        with self.log.open("w") as log:
            words = [sys.executable, "-um", "honcho", "start", *names]
            self.honcho = subprocess.Popen(words, cwd=source, env=environment, stdout=log, stderr=log)

    @classmethod
    @contextmanager
    def with_cluster(cls, directory: Path, source: Path) -> Iterator[Self]:
        """Run all processes on free ports, and yield once the cluster is complete."""
        with ClaimedPorts(1, beside=(1, 10, 20, 30, _WEB_OFFSET)) as claimed:
            port = claimed.ports[0]
            with closing(cls(directory, source, f"127.0.0.1:{port}", port + _WEB_OFFSET)) as example:
                example.request("GET", "/openapi.json")
                wait_until(
                    lambda: "The cluster serves" in example.log.read_text(), "all nodes have joined", within_s=120
                )
                example.failures.clear()
                yield example

    def close(self) -> None:
        self.honcho.terminate()
        self.honcho.wait(60)

    def request(
        self, method: str, path: str, body: dict[str, object] | None = None, headers: dict[str, str] | None = None
    ) -> str:
        """Repeat a request after a lost connection or the status 503, and return the body of its reply."""
        replies, content = [], json.dumps(body) if body else None

        def succeeds() -> bool:
            assert self.honcho.poll() is None, self.log.read_text()[-5_000:]
            with closing(HTTPConnection("127.0.0.1", self._web_port, timeout=60)) as web:
                try:
                    web.request(method, path, content, {"Content-Type": "application/json", **(headers or {})})
                    reply = web.getresponse()
                    replies.append(reply.read().decode())
                except (OSError, HTTPException) as error:
                    self.failures.append(type(error).__name__)
                    return False
            assert reply.status in (200, 503), f"{method} {path}: {reply.status}; see {self.log}"
            if reply.status == 503:
                self.failures.append(503)
            return reply.status == 200

        wait_until(succeeds, f"{method} {path}", within_s=120)
        return replies[-1]

    def kill(self, victim: str) -> None:
        """Send SIGKILL to a process. The test must start a node again; the others return by themselves."""
        if victim.startswith("node"):
            self.up("kill", victim)
        else:
            wait_until(lambda: self._kill_application(victim), f"a {victim} process runs")

    def up(self, action: str, node: str) -> None:
        """Kill or start a node. On a busy machine, the command can time out while the node is still starting."""
        words = [sys.executable, "-m", "zkv", "up", action, node, "--data", str(self.data)]
        wait_until(lambda: subprocess.call(words) == 0, f"{action} {node}", within_s=300)

    def _kill_application(self, victim: str) -> bool:
        log = self.log.read_text()
        started = {name: int(pid) for name, pid in re.findall(r"\| (\w+)\.1 started \(pid=(\d+)\)", log)}
        workers = children(started["worker"])
        pids = {
            "web": [pid for pid in children(started["web"]) if f"Started server process [{pid}]" in log],
            "worker": [pid for pid in workers if children(pid)],
            "runner": [pid for worker in workers for pid in children(worker)],
        }[victim]
        with suppress(IndexError, ProcessLookupError):
            os.kill(pids[0], signal.SIGKILL)
            return True
        return False


def children(parent: int) -> list[int]:
    lines = subprocess.check_output(["ps", "-A", "-o", "pid=", "-o", "ppid="], text=True).splitlines()
    return [int(pid) for pid, ppid in map(str.split, lines) if int(ppid) == parent]
