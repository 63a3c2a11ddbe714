"""The tenant of the running code. Each part that is `per_tenant` gets it from `current_tenant`."""

import sys
from collections.abc import Mapping
from contextvars import ContextVar, Token
from typing import TYPE_CHECKING, Final, TypeAlias
from uuid import UUID

from zkv import limits
from zkv.core.client.tenants.tenant import Tenant
from zkv.core.formats import tenants
from zkv.errors import InvalidRequest

if TYPE_CHECKING:  # bson is loaded at the first use
    from bson import ObjectId

TenantName: TypeAlias = "str | int | UUID | ObjectId"
_NONE: Final[Mapping[str, Tenant]] = {}
_current: Final = ContextVar("zkv.tenants", default=_NONE)  # by the name of the app


def name_text(name: TenantName) -> str:
    """Return the text of a tenant's name, so that 7 and "7" mean the same tenant. Raises InvalidRequest."""
    bson = sys.modules.get("bson")
    if isinstance(name, str):
        text = str.__str__(name)  # the value of a member of an enum
    elif isinstance(name, int) and not isinstance(name, bool):
        text = int.__repr__(name)
    elif isinstance(name, UUID) or (bson is not None and isinstance(name, bson.ObjectId)):
        text = str(name)
    else:
        raise InvalidRequest(f"the name of a tenant is a str, an int, a UUID or an ObjectId, not {type(name).__name__}")
    if not tenants.is_name(text):
        raise InvalidRequest(
            f"the name of a tenant has 1 to {limits.TENANT_NAME_BYTES_MAX} bytes of UTF-8: {text[:80]!r}"
        )
    return text


def current_tenant(app: str, part: str) -> Tenant:
    """Return the tenant of the running code. Raises InvalidRequest, which names the `part`, if none is set."""
    tenant = _current.get().get(app)
    if tenant is None:
        what = f"{part} of app {app} is per_tenant, but no tenant is set"
        raise InvalidRequest(what, advice="use it inside `with app.tenant(name):`")
    return tenant


def tenant_if_set(app: str) -> Tenant | None:
    """Return the tenant of the running code, if it has one."""
    return _current.get().get(app)


class Using:
    """A block whose code runs in this tenant of the app, or with None in no tenant."""

    def __init__(self, app: str, tenant: Tenant | None) -> None:
        self._app = app
        self._tenant = tenant
        self._token: Token[Mapping[str, Tenant]] | None = None

    def __enter__(self) -> None:
        others = {app: tenant for app, tenant in _current.get().items() if app != self._app}
        self._token = _current.set(others if self._tenant is None else {**others, self._app: self._tenant})

    def __exit__(self, *_: object) -> None:
        assert self._token is not None
        _current.reset(self._token)


class TenantBlock(Using):
    """The block of `App.tenant`."""

    def __init__(self, app: str, name: TenantName) -> None:
        super().__init__(app, Tenant(app, name_text(name)))
