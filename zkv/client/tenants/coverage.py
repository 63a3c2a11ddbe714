"""Decides whose data a call with the option `all_tenants` covers. Code without a tenant never gets all by default."""

from zkv.client.tenants.context import tenant_if_set, why_no_tenant
from zkv.core.apps.tenants.tenant import Tenant
from zkv.core.client import operations as ops
from zkv.core.client.steps import Steps
from zkv.core.formats import apps, upkeep
from zkv.errors import InvalidRequest


class Coverage:
    """What a `call`, such as "jobs", covers where it is made. Raises InvalidRequest.

    It covers only `tenant` if that is set. Otherwise it covers what is shared, and all tenants if `is_all`.
    `is_per_tenant` says that the code has declared a part that the call would cover in a tenant.
    """

    def __init__(self, app: str, call: str, all_tenants: object, *, is_per_tenant: bool) -> None:
        if not isinstance(all_tenants, bool | None):
            raise InvalidRequest(f"all_tenants must be True or False, not {all_tenants!r}")
        self._app, self._call = app, call
        self.is_all = all_tenants is True
        self.tenant: Tenant | None = None if self.is_all else tenant_if_set(app)
        self._is_unstated = all_tenants is None and self.tenant is None
        if all_tenants is False and self.tenant is not None:
            what = f"inside a tenant's block, `{call}(all_tenants=False)` could mean that tenant or what is shared"
            advice = "omit all_tenants for the tenant, or make the call inside `with app.tenant(None):`"
            raise InvalidRequest(what, advice=advice)
        if self._is_unstated and ((reason := why_no_tenant(app)) or is_per_tenant):
            raise self._unstated(reason)

    def confirm(self) -> Steps[None]:
        """Raise InvalidRequest if the caller has made no choice, and any process has created a tenant of the app."""
        if self._is_unstated and (yield ops.get(upkeep.app_key(self._app), table=apps.TABLE)) is not None:
            raise self._unstated()

    def _unstated(self, reason: str = "") -> InvalidRequest:
        what = f"app {self._app} has tenants, but `{self._call}` is called without one{reason}"
        advice = (
            f"call it inside `with app.tenant(name):`, or write `{self._call}(all_tenants=True)` for all tenants,"
            " or `all_tenants=False` for only what is shared"
        )
        return InvalidRequest(what, advice=advice, effect="none")
