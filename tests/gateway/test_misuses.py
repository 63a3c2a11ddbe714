"""Beside each misuse, a gateway with 1 GB of memory answers a second client. `-s` shows its waits and the memory."""

import sys

import pytest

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
WAITS_MIN, REPEATS_MAX = 200, 15  # a short misuse is repeated, for enough waits
QUICK = ("redis_huge_replies",)  # the others have the marker `release`
# An endless script runs until this limit. The default would hold both cores for four minutes, and show nothing more.
WITH_SHORT_SCRIPTS = """
import runpy
from zkv.gateway.redis.protocol import limits
limits.SCRIPT_COMMANDS_S_MAX = 2.0
runpy.run_module("zkv", run_name="__main__")
"""


class ClusterWithShortScripts(Cluster):
    def command(self, name: str) -> list[str]:
        python, _, _, *arguments = usual = super().command(name)
        return [python, "-c", WITH_SHORT_SCRIPTS, *arguments] if name.startswith("gateway") else usual


@pytest.fixture(scope="module")
def cluster():
    with ClusterWithShortScripts(nodes=1) as cluster:
        yield cluster


@pytest.fixture
def pid(cluster):
    try:
        cluster.start("gateway1")
        cap_memory(cluster.pid("gateway1"))
        yield cluster.pid("gateway1")
    finally:  # also after a slow start, or no later test could start it
        cluster.kill("gateway1")


@pytest.mark.parametrize(
    "name", [pytest.param(one, marks=() if one in QUICK else pytest.mark.release) for one in MISUSES]
)
def test_second_client_is_answered(cluster, pid, name):
    gateway, logged = cluster.gateway(), len(cluster.log("gateway1"))
    with Misuser(gateway) as misuser:
        misuser.redis.set("second", "client")
        with (
            SecondClient(pid, gateway.redis_port, command("GET", "second"), b"client\r\n") as second,
            SecondClient(pid, gateway.redis_port, command("PING"), b"PONG\r\n") as pings,  # they wait only for the loop
        ):
            for _ in range(1 if name in QUICK + OF_LIBRARIES else REPEATS_MAX):
                if len(second.waits_s) < WAITS_MIN:
                    MISUSES[name](misuser)
        assert cluster.died() == {}, cluster.log("gateway1")[logged:][-3_000:]
        peak = peak_bytes(pid)
    waits = f"{len(second.waits_s)} waits, p99 {second.p99_s * 1e3:.0f} ms, longest {max(second.waits_s) * 1e3:.0f} ms"
    sys.stdout.write(f"\n{name}: {waits}, stall {pings.stall_s * 1e3:.0f} ms; {peak >> 20} MiB ")
    assert (second.error, pings.error) == (None, None)
    assert pings.stall_s < (LIBRARY_STALL_S if name in OF_LIBRARIES else STALL_S)
    assert peak < PEAK_BYTES_MAX
    assert [line for line in cluster.log("gateway1")[logged:].splitlines() if "unexpected error" in line] == []
