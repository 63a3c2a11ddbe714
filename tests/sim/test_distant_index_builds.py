"""The distance of a client does not decide whether it can build an index."""

from typing import Any

import pytest

from tests.documents.store.shop import USERS, Shop
from tests.sim.calm_cluster import CalmCluster
from zkv.client.runners import run_async
from zkv.documents.store.layout.stored_documents import document_key
from zkv.documents.store.spreading.cut_requests import cut_collection
from zkv.documents.values import encode_key
from zkv.testing.links.host_links import HostLink

pytestmark = pytest.mark.slow


@pytest.mark.parametrize(("round_trip_ms", "length"), [(40, 900), (500, 1)])
def test_index_of_a_cut_collection_is_built_at_any_distance(round_trip_ms: int, length: int) -> None:
    def run(steps: Any) -> Any:
        return calm.complete(run_async(calm.client.ask, steps))

    calm, store = CalmCluster(gateways=1, link=HostLink(round_trip_ms)), Shop().client
    run(store.insert(USERS, [{"_id": id, "text": f"{id % 2}" * length} for id in range(300)]))
    collection = run(store.current(USERS))
    run(cut_collection(store._state.catalogue, collection, [document_key(collection, 0, encode_key(150))]))
    run(store.create_indexes(USERS, [{"key": {"text": 1}}]))
    assert calm.processes.program.process.router.endpoints.distance_ms >= round_trip_ms
    assert run(store.validate(USERS))["valid"]
    assert run(store.count(USERS, {"text": "1" * length}, hint="text_1")) == 150
    calm.processes.end([])
