"""Finds the tenants that grants name. `zkv.core.access.tenant_rights` says what such a grant permits."""

from collections.abc import Iterable

from zkv.core.access.tenant_rights import TenantGrant, tenant_grant
from zkv.core.apps.tenants import directory
from zkv.core.apps.tenants.tenant import KnownTenants, Tenant
from zkv.core.client.concurrent_steps import concurrently
from zkv.core.client.steps import Steps
from zkv.core.formats import apps
from zkv.errors import NoSuchTable


def grant_on(app: str, name: str) -> Steps[TenantGrant]:
    """Return the grant on the tenant that has this name now. Raises NoSuchTenant."""
    tenant = Tenant(app, name)
    try:
        return tenant_grant(app, name, (yield from tenant.read(KnownTenants())).record.id)
    except NoSuchTable:
        raise tenant.missing() from None


def present_tenants(grants: Iterable[TenantGrant]) -> Steps[dict[TenantGrant, Tenant]]:
    """Map each grant to the tenant that has its name now, if there is one. One with another ID has replaced it."""
    wanted = set(grants)
    partitions = sorted({apps.partition_of(one.prefix) for one in wanted})
    try:
        lists = yield from concurrently([directory.listed_in(partition) for partition in partitions])
    except NoSuchTable:
        return {}
    present = {
        tenant_grant(app, name, record.id).name_hash: Tenant(app, name, record.id)
        for app, listed in zip(map(apps.app_in, partitions), lists, strict=True)
        for name, record, _ in listed
    }
    return {one: present[one.name_hash] for one in wanted if one.name_hash in present}
