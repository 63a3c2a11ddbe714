"""The apps that `tools.growth.tenant_migration` migrates: `bank` has tenants, and `single_bank` has one collection."""

import zkv
from tools.growth.migration_app import Account, to_euros

bank = zkv.App("bank", timeout_s=60)
single_bank = zkv.App("single_bank", timeout_s=60)
handles = [
    app.collection("accounts", Account, per_tenant=app is bank, indexes=["euros"]) for app in (bank, single_bank)
]
for accounts in handles:
    accounts.migration({"cents": {"$exists": True}})(to_euros)
