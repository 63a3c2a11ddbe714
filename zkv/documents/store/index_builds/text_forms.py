"""Gives new text indexes the ranked form, once all clients of the cluster can write it: see `settings.RANKED_TEXT`."""

from collections.abc import Sequence

from zkv.core.client import admin
from zkv.core.protocol.settings import RANKED_TEXT
from zkv.core.shardmap.messages import MapSnapshot
from zkv.documents.store.catalogue.index_library_versions import as_ranked, can_become_ranked
from zkv.documents.store.layout.collection import Index
from zkv.documents.store.layout.requests import Steps


def may_rank() -> Steps[bool]:
    """Whether text indexes may get the ranked form. An outdated shard map can only say no."""
    shard_map: MapSnapshot = yield admin.shard_map()
    return shard_map.tuning.oldest_client >= RANKED_TEXT.since


def in_best_form(indexes: Sequence[Index]) -> Steps[list[Index]]:
    """Return the definitions of new indexes in the form that their entries get."""
    is_allowed = any(map(can_become_ranked, indexes)) and (yield from may_rank())
    return list(map(as_ranked, indexes) if is_allowed else indexes)
