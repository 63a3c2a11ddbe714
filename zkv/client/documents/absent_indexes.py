"""Adds to a cluster's state the unique indexes that models declare and that are absent."""

from contextlib import suppress
from dataclasses import replace

from zkv.core.client.steps import Steps
from zkv.core.shardmap.partitioner import after_prefix
from zkv.documents.store.layout.keys import CATALOGUE_ABSENT, TABLE
from zkv.documents.store.layout.requests import first_page
from zkv.errors import ZkvError
from zkv.monitoring.cluster_state import ClusterState


def with_absent_indexes(state: ClusterState) -> Steps[ClusterState]:
    """Return the state with `absent_indexes`. If the catalogue cannot be read, it has none."""
    if state.map.table(TABLE) is None:
        return state
    with suppress(ZkvError):
        if (yield from first_page(CATALOGUE_ABSENT, after_prefix(CATALOGUE_ABSENT), limit=1)).rows:
            # Most commands and gateways never need the document store, which takes long to load.
            from zkv.documents.store.index_builds.absent_indexes import absent_unique_indexes

            return replace(state, absent_indexes=(yield from absent_unique_indexes()))
    return state
