"""A continuous backup in a process of its own."""

import json
import subprocess
import sys
from datetime import UTC, datetime
from typing import Any

from zkv.testing import Cluster


class Follower:
    """A process of `zkv backups follow`."""

    def __init__(self, cluster: Cluster, location: str, *options: str, every: str = "500ms") -> None:
        command = ["backups", "follow", location, "--every", every, "--json", "--address", cluster.address, *options]
        self.process = subprocess.Popen([sys.executable, "-m", "zkv", *command], stdout=subprocess.PIPE, text=True)
        self.points: list[dict[str, Any]] = []

    def next_point(self) -> dict[str, Any]:
        assert self.process.stdout is not None
        self.points.append(json.loads(self.process.stdout.readline()))
        return self.points[-1]

    def point_after_now(self) -> str:
        """The time of a point that began after this call."""
        now = datetime.now(UTC)
        while datetime.fromisoformat(self.next_point()["point"]) <= now:
            pass
        return str(self.next_point()["point"])

    def __enter__(self) -> "Follower":
        return self

    def __exit__(self, *_: object) -> None:
        self.process.kill()
        self.process.communicate()
