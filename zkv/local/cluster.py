"""The processes of a cluster on this machine: names, ports and commands, for `zkv up`."""

import sys
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from zkv.server.restarter import UNTIL_KILLED

HOST: Final = "127.0.0.1"


@dataclass(frozen=True, slots=True)
class LocalCluster:
    """A coordinator and three nodes; with `ha`, three coordinators and five nodes. `port` is the first port.

    `added`: the numbers of further nodes.
    """

    port: int
    ha: bool = False
    added: tuple[int, ...] = ()

    @property
    def coordinators(self) -> Mapping[str, int]:
        """The port on which each coordinator listens. A coordinator publishes on that port plus one."""
        return (
            {f"c{number}": self.port + 2 * number - 2 for number in (1, 2, 3)}
            if self.ha
            else {"coordinator": self.port}
        )

    @property
    def nodes(self) -> Mapping[str, int]:
        """The port of each node."""
        return {f"node{number}": self.port + 10 * number for number in (*range(1, 6 if self.ha else 4), *self.added)}

    @property
    def ports(self) -> list[int]:
        """The ports of the coordinators, their publishers and the nodes, sorted. The gateway's are not included."""
        coordinators = self.coordinators.values()
        return sorted([*coordinators, *(port + 1 for port in coordinators), *self.nodes.values()])

    def commands(self, data: Path) -> Mapping[str, list[str]]:
        """Return the command line of each coordinator and node by name, each under a restarter.

        Each process has its own directory in `data`. If none has an identity yet, the coordinators get `--new-cluster`.
        """
        group = ",".join(f"{name}={HOST}:{port}/{port + 1}" for name, port in self.coordinators.items())
        join = ",".join(f"{HOST}:{port}" for port in self.coordinators.values())
        first = [] if any(data.glob("*/identity.json")) else ["--new-cluster"]
        options = {name: ["coordinator", "--group", group, *first] for name in self.coordinators}
        options |= {name: ["node", "--listen", f"{HOST}:{port}", "--join", join] for name, port in self.nodes.items()}
        return {
            name: restarted(name, [*words, "--id", name, "--data", str(data / name)], until_killed=name in self.nodes)
            for name, words in options.items()
        }


def restarted(name: str, words: list[str], *, until_killed: bool = False) -> list[str]:
    """Return the command line that runs `zkv WORDS...` under a restarter, which starts it again after a crash."""
    python = [sys.executable, "-m"]
    return [
        *python,
        "zkv.server.restarter",
        *([UNTIL_KILLED] if until_killed else []),
        name,
        "--",
        *python,
        "zkv",
        *words,
    ]
