"""Beside each misuse, a gateway with 1 GB of memory answers a second client. `-s` shows its waits and the memory.

Outside `bin/test --full`, the gateway's budgets, the loads that fill them and the allowed memory are divided by eight.
"""

import sys
from pathlib import Path

import pytest

from tests.forks.client import ForkServer
from tests.forks.plugin import GATEWAY_IMPORTS
from tests.gateway import budgets
from tests.gateway.misuses import MISUSES, Misuser, command
from tests.gateway.second_client import SecondClient, cap_memory, peak_bytes
from zkv.testing import Cluster

pytestmark = [pytest.mark.cluster, pytest.mark.skipif(sys.platform != "linux", reason="/proc")]

PEAK_BYTES_MAX = 896 * 2**20  # fits the 1 GB that docs/operate/gateways.md recommends
STALL_S = 0.5  # see `SecondClient.stall_s`
# These give a library in C its worst input, or use temporary files. One run shows the stall, and it must be shorter.
OF_LIBRARIES = (
    "redis_restore_of_shared_fields",
    "mongodb_large_polygons",
    "mongodb_letter_with_many_accents",
    "mongodb_pipeline_that_decoding_changes",
    "mongodb_text_with_many_numbers",
    "mongodb_costly_texts_for_icu",
    "mongodb_largest_command",
    "mongodb_large_statement",
    "mongodb_temporary_files",
    "http_deep_documents_in_the_console",
)
LIBRARY_STALL_S = 0.2
# The worst input of a library does not depend on a budget. Neither do the frames that the other two receive.
ALWAYS_FULL = (*OF_LIBRARIES, "http_huge_batches", "all_protocols_at_once")
WAITS_MIN, REPEATS_MAX = 200, 15  # a short misuse is repeated, for enough waits
ONCE = ("redis_huge_replies",)  # it is not repeated, because each merge runs it
RELEASE = ("all_protocols_at_once",)  # the manual does not promise that 1 GB suffices for it


class ClusterWithBudgets(Cluster):
    """Its next gateway has the budgets of `budgets.divide(divisor)`."""

    divisor = 1

    def __init__(self) -> None:
        self._forks: ForkServer | None = None
        super().__init__(nodes=1)

    def _launch(self, command, log, variables, group):
        if "gateway" not in command:
            return super()._launch(command, log, variables, group)
        setup = f"import runpy; runpy.run_path({budgets.__file__!r})['divide']({self.divisor})\n"
        if self.divisor == 1:
            program = setup + "runpy.run_module('zkv', run_name='__main__')"
            return super()._launch([sys.executable, "-c", program, *command[3:]], log, variables, group)
        self._forks = self._forks or ForkServer(setup + GATEWAY_IMPORTS, Path.cwd())
        return self._forks.start(command, log, variables, group)

    def stop(self) -> None:
        super().stop()
        if self._forks is not None:
            self._forks.close()


@pytest.fixture(scope="module")
def cluster():
    with ClusterWithBudgets() as cluster:
        yield cluster


@pytest.fixture
def divisor(request, name):
    return 1 if name in ALWAYS_FULL or request.config.getoption("suite", None) == "full" else 8


@pytest.fixture
def pid(cluster, divisor):
    try:
        cluster.divisor = divisor
        cluster.start("gateway1")
        cap_memory(cluster.pid("gateway1"))
        yield cluster.pid("gateway1")
    finally:  # also after a slow start, or no later test could start it
        cluster.kill("gateway1")


@pytest.mark.rule(50, 51, cases=["redis_huge_replies"])
@pytest.mark.parametrize(
    "name", [pytest.param(one, marks=pytest.mark.release if one in RELEASE else ()) for one in MISUSES]
)
def test_second_client_is_answered(cluster, pid, name, divisor):
    gateway, logged, idle = cluster.gateway(), len(cluster.log("gateway1")), peak_bytes(pid)
    with Misuser(gateway, divisor) as misuser:
        misuser.redis.set("second", "client")
        with (
            SecondClient(pid, gateway.redis_port, command("GET", "second"), b"client\r\n") as second,
            SecondClient(pid, gateway.redis_port, command("PING"), b"PONG\r\n") as pings,  # they wait only for the loop
        ):
            for _ in range(1 if name in (*ONCE, *OF_LIBRARIES) else REPEATS_MAX // divisor):
                if len(second.waits_s) < WAITS_MIN:
                    MISUSES[name](misuser)
        assert cluster.died() == {}, cluster.log("gateway1")[logged:][-3_000:]
        peak = peak_bytes(pid)
    waits = f"{len(second.waits_s)} waits, p99 {second.p99_s * 1e3:.0f} ms, longest {max(second.waits_s) * 1e3:.0f} ms"
    sys.stdout.write(f"\n{name}: {waits}, stall {pings.stall_s * 1e3:.0f} ms; {idle >> 20} to {peak >> 20} MiB ")
    assert (second.error, pings.error) == (None, None)
    assert pings.stall_s < (LIBRARY_STALL_S if name in OF_LIBRARIES else STALL_S)
    assert peak - idle < (PEAK_BYTES_MAX - idle) // divisor
    assert [line for line in cluster.log("gateway1")[logged:].splitlines() if "unexpected error" in line] == []
