"""Refuses a moment at which a needed name is no collection that the app's handles would read."""

from collections.abc import Iterable

from zkv.documents.store.catalogue.reads import incomplete
from zkv.documents.store.catalogue.state import StoreState
from zkv.documents.store.catalogue.tenancy import NO_TENANCY
from zkv.documents.store.following.contents import Contents
from zkv.documents.store.following.loader import Loader
from zkv.documents.store.layout.collection import Namespace
from zkv.documents.store.layout.requests import Steps
from zkv.errors import InvalidRequest


def require_collections(contents: Contents, loader: Loader) -> None:
    """Raise if a name is that of a view, or if a collection lacks rows."""
    if lacking := loader.take_incomplete():
        raise incomplete(lacking.namespace)
    for view in contents.views.values():
        raise InvalidRequest(f"{view.namespace} is a view, which SQL cannot read", advice="use its collection")


def require_placements(state: StoreState, contents: Contents, shared: Iterable[str]) -> Steps[None]:
    """Raise InvalidRequest if a name of tenants is shared, or one of these `shared` names is not (rule 110).

    Names of tenants rarely need a request, because the client caches their records.
    """
    app, placements = contents.scope.app, state.catalogue.placements
    assert placements is not None, "the store is that of an app"
    for name in shared:
        yield from placements.read(Namespace(app, name), NO_TENANCY)
    for name, per_tenant in contents.names.items():
        if per_tenant:
            yield from placements.require_per_tenant(Namespace(app, name), is_used=contents.counts[name] > 0)
