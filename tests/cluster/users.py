"""Commands and connection strings for a cluster with users."""

import subprocess
import sys

from zkv.net.keys import CLIENT_FILE
from zkv.testing import Cluster

PASSWORD = "correct horse"


def command(cluster: Cluster, *words: str, password: str = PASSWORD) -> subprocess.CompletedProcess[str]:
    """Run a command with all rights. `password`: its standard input."""
    options = ["--address", cluster.address, "--keys", str(cluster.keys)]
    return subprocess.run(
        [sys.executable, "-m", "zkv", *words, *options],
        input=f"{password}\n",
        capture_output=True,
        text=True,
        check=False,
    )


def target(cluster: Cluster, user: str = "ann", password: str = PASSWORD.replace(" ", "%20")) -> str:
    """The connection string of a user."""
    return f"zkv://{user}:{password}@{','.join(cluster.addresses())}/?keys={cluster.data / CLIENT_FILE}"
