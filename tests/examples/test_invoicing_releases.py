"""The invoicing service goes from shared collections to tenants, and then through a second release."""

import shutil
import subprocess
import sys
from contextlib import closing
from pathlib import Path

import pytest

import zkv
from tests.cluster.waits import wait_until
from tests.examples.running_invoicing import SOURCE, Invoicing
from tests.processes import importing_from_cwd
from zkv.testing import Cluster
from zkv.testing.ports import ClaimedPorts

pytestmark = [pytest.mark.cluster, pytest.mark.release]

NEW_FIELD = {
    "    is_paid: bool = False\n": "    is_paid: bool = False\n    domain: str | None = None\n",
    "cents=draft.cents)\n": 'cents=draft.cents)\n        invoice.domain = draft.customer.partition("@")[2]\n',
    '[zkv.Index("number", unique=True)]': '[zkv.Index("number", unique=True), "domain"]',
    "def tenant_of(": """@invoices.migration({"domain": None})
def add_domain(document):
    document["domain"] = document["customer"].partition("@")[2]


def tenant_of(""",
}


class Release:
    """The code of one release, in a directory of its own."""

    def __init__(self, directory: Path, code: str, address: str, port: int) -> None:
        self._directory, self._address, self._port = shutil.copytree(SOURCE, directory), address, port
        (directory / "invoicing.py").write_text(code)

    def serving(self) -> closing[Invoicing]:
        return closing(Invoicing(self._directory, self._directory, self._address, self._port, "web", "worker"))

    def run(self, command: str) -> str:
        """Run Python with these arguments, and return its output."""
        words, environment = [sys.executable, *command.split()], importing_from_cwd(ZKV_ADDRESS=self._address)
        done = subprocess.run(words, cwd=self._directory, env=environment, capture_output=True, text=True, check=False)
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout


def codes() -> list[str]:
    """The code with shared collections, that of the example, and that with a new field."""
    first = second = (SOURCE / "invoicing.py").read_text()
    for old, new in NEW_FIELD.items():
        assert second.count(old) == 1, old
        second = second.replace(old, new)
    return [Path(__file__).with_name("shared_invoicing.py").read_text(), first, second]


def adopt(client: zkv.Client, shared: Release, first: Release) -> None:
    """Follow the steps of docs/operate/tenants.md."""
    database = client.documents("invoicing")
    with shared.serving() as service:
        for tenant, ids in {"acme": [1, 2], "globex": [3]}.items():
            service.sign_up(tenant)
            for id in ids:
                service.issue(tenant, id)
        wait_until(lambda: database.sent_mails.count_documents({}) == 3, "the jobs have run", within_s=120)
    shared.run("-m zkv migrate invoicing")
    first.run("-m zkv tenants adopt invoicing --by org users invoices sent_mails")
    first.run("-m zkv migrate invoicing --prune")
    assert client.documents("invoicing:acme").invoices.index_information().keys() == {"_id_", "number_1"}
    assert database.invoices.count_documents({}) == 3
    database.invoices.drop()


def deploy(client: zkv.Client, old: Invoicing, second: Release) -> None:
    """Migrate one tenant and then all, while the old release goes on writing and creates a tenant."""
    second.run("-m zkv migrate invoicing --tenant acme")
    domains = [client.documents(f"invoicing:{name}").invoices.distinct("domain") for name in ("acme", "globex")]
    assert domains == [["acme"], []]
    second.run("-m zkv migrate invoicing")
    with second.serving() as new:
        old.issue("globex", 5)
        old.sign_up("initech")
        old.issue("initech", 1)
        new.issue("initech", 2)
        old.close()
        second.run("-m zkv migrate invoicing")
        for tenant, ids in {"acme": [1, 2, 4], "globex": [3, 5], "initech": [1, 2]}.items():
            new.check(client, tenant, ids)
            invoices = client.documents(f"invoicing:{tenant}").invoices
            assert invoices.count_documents({"domain": tenant}) == len(ids)
            assert "domain_1" in invoices.index_information()
        second.run("-m zkv migrate invoicing --check")


def test_service_adopts_tenants_and_gets_a_second_release(tmp_path: Path) -> None:
    pytest.importorskip("fastapi")
    with Cluster(nodes=1) as cluster, ClaimedPorts(3) as claimed, zkv.connect(cluster.address, timeout_s=30) as client:
        shared, first, second = (
            Release(tmp_path / str(at), code, cluster.address, claimed.ports[at]) for at, code in enumerate(codes())
        )
        adopt(client, shared, first)
        with first.serving() as service:
            service.issue("acme", 4)
            service.check(client, "acme", [1, 2, 4])
            service.check(client, "globex", [3])
            deploy(client, service, second)
        assert second.run("report.py") == "acme: 13.50 EUR\nglobex: 9.00 EUR\ninitech: 9.00 EUR\n"
