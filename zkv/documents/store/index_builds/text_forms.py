"""Gives new text indexes the ranked form, once all clients of the cluster can write it: see `features.RANKED_TEXT`."""

from collections.abc import Sequence

from zkv.core.client import admin
from zkv.documents.store.catalogue.index_library_versions import as_ranked, can_become_ranked
from zkv.documents.store.layout.collection import Index
from zkv.documents.store.layout.requests import Steps
from zkv.errors import NotPossible, Timeout, Unavailable


def may_rank() -> Steps[bool]:
    """Ask the coordinator whether text indexes may get the ranked form.

    No write may depend on the coordinator. So without a reply, an index gets the plain form until it is rebuilt.
    """
    try:
        yield admin.require_new_clients(is_optional=True)
    except NotPossible, Timeout, Unavailable:
        return False
    return True


def in_best_form(indexes: Sequence[Index]) -> Steps[list[Index]]:
    """Return the definitions of new indexes in the form that their entries get."""
    is_allowed = any(map(can_become_ranked, indexes)) and (yield from may_rank())
    return list(map(as_ranked, indexes) if is_allowed else indexes)
