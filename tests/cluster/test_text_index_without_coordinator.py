"""The first write under a declared text index needs no coordinator."""

from dataclasses import dataclass

import pytest

import zkv
from zkv.testing import Cluster

pytestmark = pytest.mark.cluster
TEXT = [zkv.Index([("text", "text")])]


@dataclass
class Note:
    id: int
    text: str


def test_the_index_is_built_and_needs_no_rebuild() -> None:
    with Cluster(nodes=1) as cluster, cluster.client(timeout_s=3) as client:
        app = client.app("desk")
        shared = app.collection("notes", Note, indexes=TEXT)
        own = app.collection("memos", Note, indexes=TEXT, per_tenant=True)
        app.tenants.create("acme")
        cluster.kill("coordinator")
        with app.tenant("acme"):
            for notes in (shared, own):
                notes.insert_one(Note(1, "shipping"))
                assert notes.search("shipp").to_list() == [Note(1, "shipping")]
        cluster.start("coordinator")
        cluster.wait_until_whole()
        assert app.migrate().steps == []
