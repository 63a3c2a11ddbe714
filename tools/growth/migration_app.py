"""The app that `tools.growth.migration` migrates."""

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


app = zkv.App("bank", timeout_s=60)
accounts = app.collection("accounts", Account)


@accounts.migration({"cents": {"$exists": True}})
def to_euros(document: dict[str, Any]) -> None:
    """Replace the cents."""
    document["euros"] = Decimal(document.pop("cents")) / 100
    document["changes"] += 1
