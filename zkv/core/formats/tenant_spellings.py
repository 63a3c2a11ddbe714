"""How users write a tenant inside a longer text, so that the text reaches that tenant or none.

Drivers decode a connection string and cut it at a dot, which turns the database `crm:acme%2Eshop` into `crm:acme`.
The *portable* spelling `crm~:acme~2Eshop` has no character that they change. No app has a "~" in its name, so it is
never APP:NAME with a plain name. It is accepted where a name enters, and never stored.
"""

import re
import shlex
from collections.abc import Callable
from typing import Final
from urllib.parse import unquote

from zkv.core.formats import apps, tenants
from zkv.errors import InvalidRequest

_MARK: Final = "~" + tenants.SEPARATOR
_ESCAPED: Final = re.compile(r"[^A-Za-z0-9_-]+")


def shown_database(app: str, name: str) -> str:
    """The name of a tenant's database for users: APP:NAME if nothing needs an escape, and else the portable one."""
    return _portable(app, name) if _ESCAPED.search(name) else tenants.database_of(app, name)


def shown(database: str) -> str:
    """Turn the stored name of a tenant's database into its `shown_database`. Any other text stays as it is."""
    tenant = tenants.tenant_of(database)
    return database if tenant is None else shown_database(*tenant)


def stored_database(database: str) -> str:
    """Turn a portable spelling into that of `tenants.database_of`. Any other text stays as it is."""
    app, mark, escaped = database.partition(_MARK)
    if not mark or not re.fullmatch(apps.NAME_PATTERN, app):
        return database
    name = unquote(escaped.replace("~", "%"))
    return tenants.database_of(app, name) if tenants.is_name(name) and _portable(app, name) == database else database


def combined(database: str, collection: str) -> str:
    """Write DATABASE.COLLECTION so that `split` accepts it."""
    tenant = tenants.tenant_of(database) if "." in collection else None
    return f"{database if tenant is None else _portable(*tenant)}.{collection}"


def portable_in_tenant(text: str, tenant: str) -> str:
    """Write the APP.COLLECTION of a tenant as DATABASE.COLLECTION. Raises InvalidRequest."""
    database, collection = split(text, tenant)
    return f"{_portable(tenants.app_of_database(database), tenant)}.{collection}"


def split(text: str, tenant: str | None = None) -> tuple[str, str]:
    """Split DATABASE.COLLECTION, or with a `tenant` APP.COLLECTION, into the stored names. Raises InvalidRequest."""
    database, _, collection = text.partition(".")
    if not database or not collection:
        raise InvalidRequest(f"{text!r} is no collection", advice="use DATABASE.COLLECTION, such as shop.people")
    if tenant is not None:
        if not re.fullmatch(apps.NAME_PATTERN, database):
            raise InvalidRequest(f"{database!r} is no app", advice="with --tenant, write APP.COLLECTION")
        if not tenants.is_name(tenant):
            raise InvalidRequest(f"no tenant can have the name {tenant[:80]!r}")
        return tenants.database_of(database, tenant), collection
    if "." in collection and "%" not in database and (named := tenants.tenant_of(database)) is not None:
        longer, _, last = text.partition(tenants.SEPARATOR)[2].rpartition(".")
        raise _ambiguous(text, named[0], [(named[1], collection), (longer, last)])
    return stored_database(database), collection


def require_one_tenant(text: str, exists: Callable[[str, str], bool]) -> None:
    """Raise InvalidRequest if DATABASE.COLLECTION has escapes, and a tenant has them in its plain name.

    `exists` gets an app and a name.
    """
    database, _, collection = text.partition(".")
    if "%" not in database or (named := tenants.tenant_of(database)) is None:
        return
    parts = text.partition(tenants.SEPARATOR)[2].split(".")
    for count in range(1, len(parts)):
        name = ".".join(parts[:count])
        if tenants.is_name(name) and exists(named[0], name):
            raise _ambiguous(text, named[0], [(named[1], collection), (name, ".".join(parts[count:]))])


def _portable(app: str, name: str) -> str:
    return app + _MARK + _ESCAPED.sub(lambda found: "~" + found[0].encode().hex("~").upper(), name)


def _ambiguous(text: str, app: str, readings: list[tuple[str, str]]) -> InvalidRequest:
    names = " or ".join([repr(name) for name, _ in readings])
    spellings = " or ".join([shlex.quote(f"{_portable(app, name)}.{collection}") for name, collection in readings])
    advice = f"in a command, write {app}.COLLECTION and --tenant NAME; or write {spellings}"
    return InvalidRequest(f"{text!r} can mean the tenant {names}", advice=advice)
