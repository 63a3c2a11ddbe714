"""Gives new text indexes the best form that the cluster may store: see `new_forms.SEARCH_WORDS`."""

from collections.abc import Sequence

from zkv.core.client import admin
from zkv.core.shardmap.messages import finished_in
from zkv.documents.store.catalogue.index_library_versions import in_best_form
from zkv.documents.store.layout.collection import Index
from zkv.documents.store.layout.requests import Steps


def finished_protocol() -> Steps[int]:
    """Read the finished protocol from the client's shard map. An outdated map only delays a form until a rebuild."""
    return finished_in((yield admin.shard_map()))


def finished_for(indexes: Sequence[Index]) -> Steps[int]:
    """Return `finished_protocol` if one of these indexes depends on it, and otherwise 0."""
    return (yield from finished_protocol()) if any(index.kind == "text" for index in indexes) else 0


def in_best_forms(indexes: Sequence[Index]) -> Steps[list[Index]]:
    """Return the definitions of new indexes in the forms that their entries get."""
    finished = yield from finished_for(indexes)
    return [in_best_form(index, finished) for index in indexes]
