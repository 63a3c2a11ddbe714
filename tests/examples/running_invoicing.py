"""Sends requests to the invoicing service of `examples/`, and checks what it has stored."""

import json
from collections.abc import Collection
from typing import Any
from uuid import UUID

import zkv
from tests.cluster.waits import wait_until
from tests.docs.pages import ROOT
from tests.examples.running_example import RunningExample

SOURCE = ROOT / "examples/invoicing"
CENTS = 450


class Invoicing(RunningExample):
    """The processes of the service's Procfile. The customer of an invoice has its tenant's name in its address."""

    def sign_up(self, tenant: str) -> None:
        self.request("POST", "/signup", {"tenant": tenant, "email": "ada@example.org", "api_key": _key_of(tenant)})

    def issue(self, tenant: str, id: int) -> None:
        self.ask(tenant, "PUT", f"/invoices/{UUID(int=id)}", {"customer": f"bob@{tenant}", "cents": CENTS})

    def ask(self, tenant: str, method: str, path: str, body: dict[str, object] | None = None) -> Any:
        return json.loads(self.request(method, path, body, {"X-Tenant": tenant, "X-Key": _key_of(tenant)}))

    def check(self, client: zkv.Client, tenant: str, ids: Collection[int]) -> None:
        """The tenant has one user and just these invoices, with numbers that have no gap, and one mail for each."""
        database, numbers = client.documents(f"invoicing:{tenant}"), list(range(1, len(ids) + 1))
        wait_until(lambda: database.sent_mails.count_documents({}) >= len(ids), f"the mails of {tenant}", within_s=300)
        invoices, mails = list(database.invoices.find()), list(database.sent_mails.find())
        assert sorted(one["_id"].as_uuid().int for one in invoices) == sorted(ids)
        assert sorted(one["number"] for one in invoices) == sorted(one["number"] for one in mails) == numbers
        assert all(f" of {tenant}:" in one["text"] for one in mails)
        assert database.users.count_documents({}) == 1
        assert self.ask(tenant, "GET", "/report") == {f"bob@{tenant}": CENTS * len(ids)}
        assert self.ask(tenant, "GET", "/total") == CENTS * len(ids)


def _key_of(tenant: str) -> str:
    return f"the-long-secret-key-of-{tenant}"
