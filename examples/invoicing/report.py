"""Prints the open amount of each tenant, for the operator of the service: `python report.py`."""

import asyncio

from invoicing import app

# The table `tenants` also has those without invoices.
OPEN_CENTS = """
    SELECT tenant, coalesce(sum(cents) FILTER (NOT is_paid), 0) AS cents
    FROM tenants LEFT JOIN invoices USING (tenant) GROUP BY tenant ORDER BY tenant
"""


async def open_cents_by_tenant() -> dict[str, int]:
    return {row["tenant"]: row["cents"] for row in await app.sql(OPEN_CENTS, all_tenants=True).to_list()}


if __name__ == "__main__":
    for tenant, cents in asyncio.run(open_cents_by_tenant()).items():
        print(f"{tenant}: {cents / 100:.2f} EUR")
