"""Adds to a cluster's state the collections whose TTL indexes no process serves."""

from contextlib import suppress
from dataclasses import replace
from typing import Final

from zkv.core.client.steps import Steps
from zkv.core.formats.apps import TABLE
from zkv.errors import ZkvError
from zkv.monitoring.cluster_state import ClusterState
from zkv.monitoring.ttl_problems import lacks_mongo_gateway

_KEPT_S: Final = 60


class UnservedTtl:
    """Keeps the list for a minute, because finding it reads two rows of each collection outside of tenants."""

    def __init__(self) -> None:
        self._names: list[str] = []
        self._until_s = float("-inf")

    def added_to(self, state: ClusterState, now_s: float) -> Steps[ClusterState]:
        """Return the state with `unserved_ttl`. If the catalogue cannot be read, the last list stays."""
        if state.map.table(TABLE) is None or not state.serves or not lacks_mongo_gateway(state):
            return state
        if now_s >= self._until_s:
            # Most commands and gateways never need the document store, which takes long to load.
            from zkv.documents.store.layout.parallel import OF_MALFORMED_ROWS
            from zkv.documents.store.operations.upkeep_duties import without_upkeep

            self._until_s = now_s + _KEPT_S
            with suppress(ZkvError, *OF_MALFORMED_ROWS):
                self._names = yield from without_upkeep()
        return replace(state, unserved_ttl=self._names)
