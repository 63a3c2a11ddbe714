"""Measures the CPU time of short commands and of a Tab, as a multiple of the time to import pyzmq and msgpack.

    python -m tools.command_start

Each side is a new process with compiled bytecode, on a cluster with one node. The sides take turns.
"""

import os
import subprocess
import sys
from functools import partial
from pathlib import Path
from typing import Annotated, Final

from tools.harness import Bench, benchmark
from tools.harness.results import Figures
from tools.harness.usage import ended_cpu_s

_BASE: Final = "import pyzmq and msgpack"
_MULTIPLE_MAX: Final = 3.3
_TABS: Final = {  # the line, and a word that the Tab must offer
    "zkv ge": "get",
    "zkv get k --t": "--table",
    "zkv get k --table ": "default",
    "zkv table drop ": "default",
    "zkv nodes drain ": "node1",
    "zkv chaos --faults ": "kill-leader",
}


def _turn(command: list[str], variables: dict[str, str], expected: str = "") -> Figures:
    environment = {name: text for name, text in os.environ.items() if name != "PYTHONDONTWRITEBYTECODE"} | variables
    before_s = ended_cpu_s()
    output = subprocess.run(command, env=environment, capture_output=True, text=True, check=True).stdout
    assert expected in output, (variables, output)
    return {"cpu_ms": 1_000 * (ended_cpu_s() - before_s)}


def _tab(shell: str, line: str) -> dict[str, str]:
    words = {"COMP_WORDS": line, "COMP_CWORD": str(line.count(" ")), "_TYPER_COMPLETE_ARGS": line}
    return words | {"_ZKV_COMPLETE": f"complete_{shell}"}


@benchmark
def measure(bench: Bench, rounds: Annotated[int, "turns of each side"] = 15) -> None:
    """Compare the commands with the import."""
    zkv, address = str(Path(sys.executable).with_name("zkv")), {"ZKV_ADDRESS": bench.cluster(1).address}
    sides = {
        _BASE: partial(_turn, [sys.executable, "-c", "import zmq, msgpack"], {}),
        "put": partial(_turn, [zkv, "put", "k", "hello"], address),
        "get": partial(_turn, [zkv, "get", "k"], address, "hello"),
        **{f"{line}<Tab>": partial(_turn, [zkv], address | _tab("bash", line), word) for line, word in _TABS.items()},
        "zkv ge<Tab> in zsh": partial(_turn, [zkv], _tab("zsh", "zkv ge"), "get"),
    }
    bench.rounds(sides, 1)  # it writes the bytecode
    medians = bench.compare("start", sides, rounds)
    for side in [*sides][1:]:
        bench.at_most(f"{side}, over the import", medians[side]["cpu_ms"] / medians[_BASE]["cpu_ms"], _MULTIPLE_MAX)
