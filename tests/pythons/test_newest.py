"""An app on the newest Python shares its data with one on the Python of the hosts, which runs the cluster."""

import os
import subprocess
import sys
from pathlib import Path

import pymongo
import pytest

from zkv.testing import Cluster

pytestmark = [pytest.mark.cluster, pytest.mark.promise("pythons")]

ROOT = Path(__file__).parents[2]
NEWEST = str(ROOT / "build/newest/venv/bin/python")


class WithNewestGateway(Cluster):
    def command(self, name: str) -> list[str]:
        _, *words = usual = super().command(name)
        return ["env", f"PYTHONPATH={ROOT}", NEWEST, "-X", "lazy_imports=all", *words] if "gateway" in name else usual


@pytest.fixture(scope="module")
def cluster():
    assert sys.version_info[:2] == (3, 14), "the cluster must run on the Python of .python-version"
    subprocess.run([ROOT / "bin/test-newest", "--install"], check=True)
    with WithNewestGateway(nodes=1) as cluster:
        yield cluster


@pytest.mark.parametrize("imports", ["normal", "all"])
def test_app_works_on_both_pythons(cluster, imports):
    variables = os.environ | {"ZKV_ADDRESS": cluster.address, "DESK": f"desk_{imports}", "PYTHONPATH": str(ROOT)}
    host, newest = [sys.executable], [NEWEST, "-X", f"lazy_imports={imports}"]

    def run(python: list[str], *words: str) -> str:
        return subprocess.check_output([*python, "-m", *words], env=variables, text=True)

    run(host, "tests.pythons.desk", "begin_on_host")
    run(newest, "tests.pythons.desk", "use_on_newest", "use_new_types")
    run(newest, "zkv", "worker", "tests.pythons.lazy_desk", "--burst")
    run(host, "tests.pythons.desk", "end_on_host")
    assert "Late" in run(
        newest, "zkv", "sql", "tests.pythons.lazy_desk", "SELECT min(subject) FROM of_apps WHERE python > 14"
    )


def test_gateway_has_its_commands_with_lazy_imports(cluster):
    with pymongo.MongoClient(cluster.mongo_uri) as mongo:
        mongo.shop.orders.insert_one({"_id": 1})
        assert list(mongo.shop.orders.aggregate([])) == [{"_id": 1}]
