"""Names the tenant of a key, for the commands that show where a key lies."""

from contextlib import suppress

import zkv
from zkv.client.runners import run
from zkv.core.apps.tenants.directory import tenant_at
from zkv.core.apps.tenants.tenant import Tenant
from zkv.core.formats import apps
from zkv.errors import ZkvError


def tenant_of_key(client: zkv.Client, table: str, key: bytes) -> Tenant | None:
    """Return the tenant that has this key, or None. The commands must also work if its row cannot be read."""
    with suppress(ZkvError):
        return run(client.ask, tenant_at(key)) if table == apps.TABLE else None
    return None
