"""Decides which collection a stage such as `$lookup` means by a name, in a pipeline of an app."""

from collections.abc import Mapping

from zkv.client.tenants.context import no_tenant, tenant_if_set
from zkv.core.apps.tenants.tenant import Tenant
from zkv.core.formats import tenants


class Joins:
    """The names in a pipeline that begins now on a collection of `database`, whose handle can be `bound` to a tenant.

    `per_tenant` has the declarations of the app. A name without one is in the database of the pipeline.
    """

    def __init__(self, per_tenant: Mapping[str, bool], database: str, bound: Tenant | None) -> None:
        self._per_tenant = per_tenant
        self._database = database
        self._app = tenants.app_of_database(database)
        self.tenant = bound or tenant_if_set(self._app)

    def database_of(self, name: str) -> str:
        """Return the database of the collection with this name. Raises InvalidRequest if that needs a tenant."""
        if name not in self._per_tenant:
            return self._database
        if not self._per_tenant[name]:
            return self._app
        if self.tenant is None:
            raise no_tenant(self._app, f"the collection {name}")
        return self.tenant.database
