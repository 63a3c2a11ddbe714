"""Python programs and workers of both releases share documents, tenants and jobs."""

from subprocess import PIPE, Popen

import pytest

import zkv
from tests.cluster.released_cluster import LAST_VERSION, ROOT
from tests.cluster.waits import wait_until
from tests.documents.store.two_moments import PAIRS, check_attempts
from tests.released.upgrade import bank_client
from tests.released.upgrade.scene import Scene, Subject

APP = "tests.released.upgrade.tenant_app"


class Bank(Subject):
    """One client of each release runs from before the upgrade until after its finish. Each attempt sees one moment."""

    def __init__(self, scene: Scene) -> None:
        self._bank = bank = scene.client.documents("bank")
        bank.accounts.insert_many([{"_id": n, "money": bank_client.MONEY} for n in range(bank_client.ACCOUNTS)])
        bank.left.insert_one({"_id": 1, "name": "token"})
        bank.right.create_index("name")
        for number, names in enumerate(PAIRS):
            check_attempts(scene.client.transact, bank[f"users{number}"], names)
        self._programs: list[Popen[str]] = [
            scene.start(code, "-m", bank_client.__name__, str(seed), stdin=PIPE, stdout=PIPE, bufsize=1)
            for seed, code in enumerate((scene.cluster.code, ROOT))
        ]
        assert [program.stdout.readline().strip() for program in self._programs] == [LAST_VERSION, zkv.__version__]
        self._rounds = scene.repeat(self._run_round, 3)

    def _run_round(self) -> None:
        for program in self._programs:
            program.stdin.write("\n")
        assert {program.stdout.readline() for program in self._programs} == {"done\n"}

    def check(self) -> None:
        writes = sum(account["writes"] for account in self._bank.accounts.find())
        assert writes == 2 * len(self._programs) * self._rounds.done


class Tenants(Subject):
    """In each stage, a program of one release creates a tenant, and a worker of the other runs its job.

    After the finish, the last release cannot write under the tenants' text index, so both have this one.
    """

    FIRST = "desk/stage0"

    def __init__(self, scene: Scene) -> None:
        self._scene = scene
        self._releases: dict[str, list[str]] = {}  # of the program and the worker, by tenant

    def exercise(self, stage: int) -> None:
        scene, name = self._scene, f"stage{stage}"
        versions = {ROOT: zkv.__version__, scene.cluster.code: LAST_VERSION}
        producer, consumer = (versions, reversed(versions), (ROOT, ROOT))[stage]
        self._releases[name] = [versions[producer], versions[consumer]]
        worker = scene.start(consumer, "-m", "zkv", "worker", APP)
        assert scene.start(producer, "-m", APP, name).wait() == 0
        wait_until(lambda: releases_of(scene.client, name) == self._releases[name], "the job has run")
        worker.terminate()
        assert worker.wait() == 0

    def check_restored(self, client: zkv.Client) -> None:
        assert releases_of(client, "stage0") == releases_of(client, "copy") == self._releases["stage0"]

    def check(self) -> None:
        client = self._scene.client
        assert {name: releases_of(client, name) for name in client.app("desk").tenants} == self._releases
        with self._scene.cluster.client(timeout_s=60) as script, pytest.raises(zkv.InvalidRequest, match="per_tenant"):
            script.app("desk").collection("tickets").count_documents({})


def releases_of(client: zkv.Client, tenant: str) -> list[str]:
    """Find the tenant's ticket by its text index, which both releases write."""
    app = client.app("desk")
    with app.tenant(tenant):
        [ticket] = app.collection("tickets", per_tenant=True).search("shipping answer").to_list() or [{}]
    return ticket.get("releases", [])
