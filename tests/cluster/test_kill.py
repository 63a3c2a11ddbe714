"""kill -9 and SIGSTOP under a checked load: no acknowledged write is lost or applied twice, and no read is stale."""

from functools import partial

import pytest

from tests.cluster.load import CheckedLoad
from tests.cluster.rounds import KINDS, Kind, absence, run_round
from zkv.testing import Cluster

pytestmark = pytest.mark.cluster

SHORTER = {"absence": partial(absence, lasting_s=4.0)}  # the full minute: python -m tests.cluster.rounds


@pytest.mark.promise("durable", cases=["everything"])
@pytest.mark.parametrize("kind", KINDS)
def test_killed_process_causes_no_lost_write_or_stale_read(cluster: Cluster, kind: str) -> None:
    load = CheckedLoad(cluster.address, tag=kind, rest_s=0)
    load.start()
    run_fault: Kind = SHORTER.get(kind, KINDS[kind])
    run_round(cluster, load, run_fault)
    found = load.stop()
    assert found.faults == []
    assert found.operations > 0
