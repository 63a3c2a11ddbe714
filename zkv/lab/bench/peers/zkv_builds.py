"""The compiled and the interpreted build of this zkv, each with a cluster and a load in processes of its own.

    python -m zkv.lab.bench.peers.zkv_builds PLAN         # then reads a plan from each line, and prints its result

The folder of a build comes first on the path of its processes. The interpreted build is a copy of the installed package
without the extension modules.
"""

import os
import shutil
import sys
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from importlib.machinery import EXTENSION_SUFFIXES
from pathlib import Path
from typing import Final

import msgspec

import zkv
from zkv.core.raft import replica
from zkv.lab.bench.load import LoadedTable, loaded_table
from zkv.lab.bench.peers.result import PeerResult
from zkv.lab.bench.plan import Plan
from zkv.lab.bench.worker import Worker, answer
from zkv.testing.cluster import Cluster

_PROMISES: Final = "linearizable; acknowledged after a majority has flushed"
_END_S: Final = 30.0  # for a process to stop its cluster
_PACKAGE: Final = Path(zkv.__file__).parent


def is_compiled() -> bool:
    """Whether this process runs compiled code."""
    return not replica.__file__.endswith(".py")


class ZkvStore:
    """A running cluster of one build."""

    def __init__(self, name: str, process: Worker) -> None:
        self.name = name
        self._process = process

    def measure(self, plan: Plan) -> PeerResult:
        """Run one measurement. Raises Unavailable if the process of the cluster exits."""
        self._process.send(plan)
        return msgspec.structs.replace(self._process.receive(PeerResult), store=self.name)


@contextmanager
def build_process(module: str, argument: object, *, interpreted: bool) -> Iterator[Worker]:
    """Start a module in a build of zkv, wait until it is ready, and keep it running during the block.

    With `interpreted`, the process uses no compiled code.
    """
    with tempfile.TemporaryDirectory(prefix="zkv-peers-") as folder:
        environment = dict(os.environ)
        if interpreted and is_compiled():
            shutil.copytree(_PACKAGE, Path(folder, "zkv"), ignore=shutil.ignore_patterns(f"*{EXTENSION_SUFFIXES[-1]}"))
            environment |= {"PYTHONPATH": folder, "PYTHONSAFEPATH": "1"}
        with Worker(module, argument, environment, _END_S) as process:
            process.receive(str)
            yield process


@contextmanager
def zkv_cluster(name: str, plan: Plan, *, interpreted: bool) -> Iterator[ZkvStore]:
    """Run a cluster with the plan's keys during the block. With `interpreted`, it uses no compiled code."""
    with build_process(__name__, plan, interpreted=interpreted) as process:
        yield ZkvStore(name, process)


def measured(table: LoadedTable, plan: Plan) -> PeerResult:
    """Run the plan's load on the table, and return the result in the form that the other stores report."""
    result = table.measure(plan)
    return PeerResult(
        store="zkv",
        workload=result.workload,
        outstanding=result.outstanding,
        ops_per_s=result.ops_per_s,
        p50_ms=result.p50_ms,
        p99_ms=result.p99_ms,
        p999_ms=result.p999_ms,
        cpu_us_per_op=result.usage.cpu_us_per_op_total,
        load_cpu_us_per_op=result.usage.cpu_us_per_op["load"],
        errors=result.errors,
        promises=_PROMISES,
    )


def main(plan: Plan) -> None:
    """Start a cluster with the plan's keys. Then measure each plan that stdin sends, and print its result."""
    with Cluster() as cluster, loaded_table(cluster.address, plan) as table:
        answer("ready")
        for line in sys.stdin:
            answer(measured(table, msgspec.json.decode(line, type=Plan)))


if __name__ == "__main__":
    main(msgspec.json.decode(sys.argv[1], type=Plan))
