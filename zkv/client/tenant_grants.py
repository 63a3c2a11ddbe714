"""Grants rights on single tenants, and names the tenants of such grants. The client needs `admin` on the cluster."""

from collections.abc import Iterable
from typing import Literal, NamedTuple

from zkv.client.client import Client
from zkv.client.runners import run
from zkv.core.access.changes import grants_of
from zkv.core.access.rules import Right, Role
from zkv.core.access.tenant_rights import tenant_grant_in
from zkv.core.apps.tenants.grants import grant_on, present_tenants
from zkv.core.client.users import requests
from zkv.core.protocol.new_forms import TENANT_RIGHTS
from zkv.core.shardmap.messages import finished_in


class GrantedTenant(NamedTuple):
    """The tenant of a grant. A `replaced` one has left its name to another ID, and a `dropped` one has no name."""

    app: str
    name: str | None
    id: str
    state: Literal["present", "replaced", "dropped"]

    def shown(self, pattern: str) -> str:
        """Describe the grant with this pattern, so that a user can revoke it."""
        if self.name is None:
            return f"{pattern} (a dropped tenant)"
        advice = " (replaced: grant it again if it is the same customer)" if self.state == "replaced" else ""
        return f"--tenant {self.app}/{self.name}{advice}"


def grant(client: Client, role: str, app: str, name: str) -> None:
    """Let a role read the tenant that has this name now, in place of earlier ones. Raises ZkvError."""
    held = [one.tables for one in grants_of(client.access_rules().policy, role) if one.right is Right.READ]
    TENANT_RIGHTS.require(finished_in(client.shard_map()))
    pattern = run(client.ask, grant_on(app, name)).pattern
    client.ask(requests.grant(role, Right.READ, pattern)).result()
    for earlier in [one for one in with_name(held, app, name) if one != pattern]:
        client.ask(requests.revoke(role, Right.READ, earlier)).result()


def with_name(patterns: Iterable[str], app: str, name: str) -> list[str]:
    """Select the patterns of the tenants that have or had this name."""
    return [one.pattern for one in map(tenant_grant_in, patterns) if one is not None and one.has_name(app, name)]


def tenants_of(client: Client, roles: Iterable[Role]) -> dict[str, GrantedTenant]:
    """Return the tenants that the roles' grants name, by the patterns of these grants."""
    grants = {found for role in roles for one in role.grants if (found := tenant_grant_in(one.tables))}
    present = run(client.ask, present_tenants(grants)) if grants else {}
    described = {one.pattern: GrantedTenant(one.app, None, one.id, "dropped") for one in grants}
    for one, tenant in present.items():
        state: Literal["present", "replaced"] = "present" if tenant.id == one.id else "replaced"
        described[one.pattern] = GrantedTenant(one.app, tenant.name, one.id, state)
    return described
