"""The apps that `tools.growth.migration` migrates: `bank` has tenants, and `single_bank` has one collection."""

from dataclasses import dataclass
from decimal import Decimal
from typing import Any

import zkv


@dataclass
class Account:
    """`changes` counts the migrations of the document, and `visits` the updates by writers."""

    id: int
    euros: Decimal
    changes: int
    visits: int


def to_euros(document: dict[str, Any]) -> None:
    """Replace the cents."""
    document["euros"] = Decimal(document.pop("cents")) / 100
    document["changes"] += 1


bank = zkv.App("bank", timeout_s=60)
single_bank = zkv.App("single_bank", timeout_s=60)
handles = [
    app.collection("accounts", Account, per_tenant=app is bank, indexes=["euros"]) for app in (bank, single_bank)
]
for accounts in handles:
    accounts.migration({"cents": {"$exists": True}})(to_euros)
