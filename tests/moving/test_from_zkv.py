"""`zkv import --from` with the MongoDB gateway of another zkv cluster as its source."""

import pytest
from bson import MinKey, ObjectId

from zkv.cli.main import run
from zkv.moving.mongo import pymongo_source
from zkv.testing import Cluster

pytestmark = [pytest.mark.cluster, pytest.mark.slow]


def test_gateway_is_copied_and_compared_but_not_followed(zkv_client, monkeypatch, capsys):
    monkeypatch.setattr(pymongo_source, "_PAGE_DOCUMENTS", 2)
    saved = [{"_id": one} for one in (MinKey(), None, 1, 2.5, "a", {"b": 1}, ObjectId(), True)]
    with Cluster(nodes=1) as source, source.client(timeout_s=30) as client:
        client.documents("shop").users.insert_many(saved)
        client.documents("shop").users.create_index("seat", unique=True, sparse=True)
        words = ["import", "--from", source.mongo_uri]
        assert run([*words, "--follow"]) != 0
        assert "cannot be followed" in capsys.readouterr().err
        assert (run(words), run([*words, "--verify"])) == (0, 0)
    assert list(zkv_client.documents("shop").users.find().sort("_id")) == saved
