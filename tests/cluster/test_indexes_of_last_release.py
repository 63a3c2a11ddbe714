"""One program with an optional unique field runs on this library and on that of the last release."""

import subprocess
import sys
from pathlib import Path

import pytest

from tests.cluster.released_cluster import LAST_RELEASE, ROOT, extract_release
from tests.processes import importing_from_cwd
from zkv.testing import Cluster

pytestmark = [pytest.mark.cluster, pytest.mark.slow]
PROGRAM = """
import dataclasses, os, sys
import pytest, zkv
from zkv.client.runners import run

@dataclasses.dataclass
class User:
    name: str
    phone: str | None = None

assert zkv.__file__.startswith(os.getcwd())
app, turn = zkv.App("desk", sys.argv[1], timeout_s=60), int(sys.argv[2])
variants = [{}, {"sparse": True}, {"partialFilterExpression": {"name": {"$gt": ""}}}]
variants += [{"collation": {"locale": "en", "strength": 2}}, {"expireAfterSeconds": 5}]
for number, options in enumerate(variants):
    users = app.collection(f"users{number}", User, indexes=[zkv.Index("phone", unique=True, **options)])
    users.insert_many([User("a"), User("b"), User("c"), User("d", "gone")])
    users.raw.create_index(f"other{turn}")  # this rewrites the index row
    users.ensure_indexes()
    users.update_one({"phone": None}, {"$set": {"phone": str(turn)}})
    users.delete_one({"phone": "gone"})
    for used in range(1, turn + 1):
        with pytest.raises(zkv.DocumentError, match="E11000.*phone_1 "):
            users.insert_one(User("e", str(used)))
        assert users.find_one({"phone": str(used)})
    assert users.count_documents({"phone": None}) == 2 * turn
    assert len(users.find({"phone": None}, hint="phone_1").to_list()) == 2 * turn
    assert len(users.find(hint="phone_1").to_list()) == len(users.find().sort("phone").to_list()) == 3 * turn

visits = app.collection("visits", User, indexes=[zkv.Index("phone", unique=True, expireAfterSeconds=turn)])
visits.insert_many([User("a"), User("b")])
assert visits.raw.index_information()["phone_1"]["expireAfterSeconds"] == turn
change = {"index": {"name": "phone_1", "expireAfterSeconds": turn + 1}}
run(visits._scope.ask, visits._scope.store().modify_collection(visits._declared.namespace, change))
"""


def test_both_libraries_keep_an_index_that_allows_many_nones(tmp_path: Path) -> None:
    old = extract_release(LAST_RELEASE, tmp_path)
    with Cluster(nodes=1) as cluster:
        for turn, code in enumerate((ROOT, old, ROOT, old), 1):
            command = [sys.executable, "-c", PROGRAM, cluster.address, str(turn)]
            subprocess.run(command, cwd=code, env=importing_from_cwd(), check=True)
