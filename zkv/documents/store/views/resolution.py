"""Resolves a view to its collection, and to the pipeline that computes the view from it.

As in MongoDB, the right to read a view covers all that the view reads. The user that defined the view needed the rights
to these collections.
"""

from collections.abc import Mapping
from typing import Any, NamedTuple

from zkv.documents.collation import SIMPLE, Collation, effective, parse_collation
from zkv.documents.errors import Code, DocumentError
from zkv.documents.store.catalogue.access_rights import ALL_RIGHTS
from zkv.documents.store.catalogue.state import StoreState
from zkv.documents.store.catalogue.view import IsView, View
from zkv.documents.store.layout import limits
from zkv.documents.store.layout.collection import Namespace
from zkv.documents.store.layout.requests import Steps


class Resolved(NamedTuple):
    """A resolved view: its documents are the results of `stages` on the collection `source`.

    `depth` counts the views on the way. `state` has the collation of the view, and all rights. So the caller must check
    the rights for any further stages before it runs them with this state.
    """

    state: StoreState
    source: Namespace
    stages: list[Any]
    depth: int


def resolve(state: StoreState, view: View, depth: int = 0) -> Steps[Resolved]:
    """Follow a view through any further views to its collection, and join their pipelines.

    The caller has checked the right to read the view. `depth` counts the views that have led here. Raises DocumentError
    if views nest too deeply, or if the command has another collation than the view.
    """
    if state.collation is not None:
        require_collation(view, state.collation)
    catalogue = state.catalogue.acting_for(ALL_RIGHTS)
    state = state._replace(catalogue=catalogue, collation=collation_of(view) or SIMPLE, database_of=None)
    state = state._replace(form=None)  # a form describes the documents of the view, and not those of its source
    stages: list[Any] = []
    while True:
        depth += 1
        require_depth(depth)  # concurrent definitions can form a cycle
        stages = view.stages + stages
        inner = yield from find_view(state, view.source)
        if inner is None:
            return Resolved(state, view.source, stages, depth)
        view = inner


def find_view(state: StoreState, namespace: Namespace) -> Steps[View | None]:
    """Read the view with this name from the catalogue. Returns None if the name is free or that of a collection."""
    try:
        yield from state.catalogue.current(namespace)
    except IsView as found:
        return found.view
    return None


def collation_of(view: View) -> Collation | None:
    """The view's own collation, or None. A view does not inherit the default collation of its collection."""
    return parse_collation(view.options.get("collation"))


def require_collation(view: View, wanted: Collation | None) -> None:
    """Raise DocumentError unless the view has this collation."""
    if effective(wanted, None) != collation_of(view):
        what = f"Cannot override the default collation of the view {view.namespace}"
        raise DocumentError(what, Code.OptionNotSupportedOnView)


def require_depth(depth: int) -> None:
    """Raise DocumentError if `depth`, the number of views in a chain, exceeds VIEW_LEVELS_MAX."""
    if depth > limits.VIEW_LEVELS_MAX:
        what = f"View depth too deep or view cycle detected; maximum depth is {limits.VIEW_LEVELS_MAX}"
        raise DocumentError(what, Code.ViewDepthLimitExceeded)


def query_stages(filter: Mapping[str, Any], sort: Mapping[str, Any], skip: int, limit: int) -> list[Any]:
    """Translate a query into the stages `$match`, `$sort`, `$skip` and `$limit`, without those that are empty or 0."""
    parts = {"$match": filter, "$sort": sort, "$skip": skip, "$limit": limit}
    return [{name: spec} for name, spec in parts.items() if spec]
