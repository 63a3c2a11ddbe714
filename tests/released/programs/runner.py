"""Runs programs with the zkv that Python finds: `python -m tests.released.programs.runner STEP NAME...`.

The working directory has the cluster's data in `data`, and gets the outcomes in `report.json`.
"""

import importlib
import json
import os
import signal
import sys
from pathlib import Path

import zkv
from tests.released.programs.program import MESSAGES, PROGRAMS, Site, attempt
from zkv.testing import Cluster

SUBJECTS = (
    "typed.aliases",
    "typed.backfills",
    "typed.declared_indexes",
    "typed.hidden_indexes",
    "typed.kinds",
    "typed.leftovers",
    "typed.older_forms",
    "typed.operations",
    "values",
    "jobs",
    "memoized_decorators",
    "memoized_types",
)
PROGRAM_S_MAX = 120


def select(*wanted: str) -> list[str]:
    """Return the programs with these names, and those in files or folders with these names. The default is all."""
    for subject in SUBJECTS:
        importlib.import_module(f"{__package__}.{subject}")
    labels = {name: {name, *one.module.removeprefix(f"{__package__}.").split(".")} for name, one in PROGRAMS.items()}
    if unknown := set(wanted).difference(*labels.values()):
        raise ValueError(f"no program, file or folder has the name {', '.join(sorted(unknown))}")
    return [name for name in PROGRAMS if not wanted or labels[name].intersection(wanted)]


def outcome(cluster: Cluster, name: str, writing: bool) -> tuple[str, list[str]]:
    """Return the program's result, and the messages of its errors."""
    MESSAGES.clear()
    signal.alarm(PROGRAM_S_MAX)
    with Site(cluster, name, writing) as site:
        result = attempt(PROGRAMS[name].run, site)
    signal.alarm(0)
    return repr(result), list(dict.fromkeys(MESSAGES))


def main(step: str, *names: str) -> None:
    """The step is "write" or "run"."""
    outcomes = {}
    signal.signal(signal.SIGALRM, lambda *_: sys.exit(f"the program {name} has not ended"))
    with Cluster(nodes=1, data=Path.cwd() / "data", gateways=1) as cluster:
        os.environ["ZKV_ADDRESS"] = cluster.address
        select()
        for name in names:
            outcomes[name] = outcome(cluster, name, writing=step == "write")
    Path("report.json").write_text(json.dumps({"package": zkv.__file__, "outcomes": outcomes}))


if __name__ == "__main__":
    main(*sys.argv[1:])
