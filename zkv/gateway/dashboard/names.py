"""Gives the page the plain name of a tenant wherever a longer name contains it with escapes."""

from urllib.parse import unquote

from zkv.core.formats.tenant_spellings import combined
from zkv.core.formats.tenants import tenant_of
from zkv.documents.store.layout.collection import Namespace
from zkv.gateway.dashboard.sources import Shown
from zkv.gateway.dashboard.texts import line_of


def collection_names(namespace: Namespace) -> Shown:
    """Return the `source` for requests. For display, a tenant's `collection` is APP.COLLECTION beside its `tenant`."""
    names: Shown = {"kind": "documents", "source": line_of(combined(*namespace).encode())}
    if (owner := tenant_of(namespace.database)) is None:
        return names
    app, tenant = owner
    return names | {"collection": line_of(f"{app}.{namespace.collection}".encode()), "tenant": line_of(tenant.encode())}


def job_names(reference: str) -> Shown:
    """Split the `Record.reference` of a task's job. The `name` is for requests, and `id` and `tenant` for display."""
    job_id, _, tenant = reference.partition("@")
    plain = line_of(unquote(tenant).encode())
    return {"name": line_of(reference.encode()), "id": line_of(job_id.encode()), "tenant": plain or None}
