"""Prints the open amount of each tenant, for the operator of the service: `python report.py`."""

import asyncio
from contextlib import suppress

from invoicing import app, open_cents

import zkv


async def open_cents_by_tenant() -> dict[str, int]:
    totals = {}
    for name in await app.tenants.names(held=False):  # without restored copies
        with app.tenant(name), suppress(zkv.NoSuchTenant):  # it was dropped meanwhile
            totals[name] = await open_cents()
    return totals


if __name__ == "__main__":
    for tenant, cents in asyncio.run(open_cents_by_tenant()).items():
        print(f"{tenant}: {cents / 100:.2f} EUR")
