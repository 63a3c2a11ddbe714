"""Decides in which collections outside of tenants to look for expired documents, without asking all in each round.

A round reads the markers of a limited number of collections. Only if they have changed, it looks up when the
collection's first document expires. At that time the collection is visited, also out of turn. The schedule is a hint:
`ttl_indexes.expire` decides what is deleted.
"""

from contextlib import suppress
from itertools import islice
from math import inf
from typing import NamedTuple

from zkv.documents.store.catalogue.catalogue import read_rows
from zkv.documents.store.catalogue.due_records import has_ttl
from zkv.documents.store.catalogue.rotation import Rotation
from zkv.documents.store.catalogue.state import StoreState
from zkv.documents.store.layout import limits
from zkv.documents.store.layout.collection import Collection, Namespace
from zkv.documents.store.layout.keys import CATALOGUE_NAMES, INDEXES, MARKERS
from zkv.documents.store.layout.parallel import each
from zkv.documents.store.layout.requests import Steps
from zkv.documents.store.operations import ttl_indexes
from zkv.errors import ZkvError

_Versions = dict[bytes, int]  # by key; 0: there is no row


class _Visit(NamedTuple):
    """While the collection with this `id` has these `markers`, none of its documents expires before `due_ms`."""

    id: bytes
    markers: _Versions
    due_ms: float


class ExpirySchedule:
    """What one process remembers between its rounds of expiry. `names` is the prefix of a `Rotation`."""

    def __init__(self, names: bytes = CATALOGUE_NAMES) -> None:
        self._rotation = Rotation(limits.EXPIRY_COLLECTIONS, names)
        self._visits: dict[Namespace, _Visit] = {}  # the oldest first
        self._listed: set[Namespace] = set()  # since the rotation was at its start

    def run_round(self, state: StoreState) -> Steps[int]:
        """Delete the expired documents of the collections that are due or have their turn. Returns their number."""
        names = yield from self._rotation.next_names()
        self._listed.update(listed.namespace for listed in names)
        if self._rotation.is_at_start:
            for dropped in self._visits.keys() - self._listed:
                del self._visits[dropped]
            self._listed.clear()
        changed = yield from self._changed(names)
        now_ms = state.environment().now_ms
        due = [namespace for namespace, visit in self._visits.items() if visit.due_ms <= now_ms]
        oldest = islice(self._visits, 1)  # a restore can write entries after the markers, so no visit counts for ever
        chosen = dict.fromkeys([*due, *changed, *oldest])
        return sum((yield from each([self._visit(state, namespace) for namespace in chosen])))

    def _changed(self, names: list[Collection]) -> Steps[list[Namespace]]:
        """Select the collections that are new or have other markers. If the read fails, select all."""
        known = [visit for listed in names if (visit := self._visits.get(listed.namespace)) and visit.id == listed.id]
        found: _Versions = {}
        with suppress(ZkvError):
            found = yield from _versions([key for visit in known for key in visit.markers])
        unchanged = {visit.id for visit in known if visit.markers.items() <= found.items()}
        return [listed.namespace for listed in names if listed.id not in unchanged]

    def _visit(self, state: StoreState, namespace: Namespace) -> Steps[int]:
        collection = yield from state.catalogue.without_view(namespace)
        self._visits.pop(namespace, None)
        if collection is None:
            return 0
        markers = {root + INDEXES: version for root, version in zip(collection.roots, collection.versions, strict=True)}
        due_ms = inf
        if has_ttl(collection):  # the markers are read first, so that they show each later write
            markers = (yield from _versions([root + kind for root in collection.roots for kind in MARKERS])) | markers
            due_ms = yield from ttl_indexes.first_expiry_ms(state, collection)
        # A collection with expired documents stays due, so the next round looks up the time of its next document.
        self._visits[namespace] = _Visit(collection.id, markers, due_ms)
        return (yield from ttl_indexes.expire(state, collection)) if due_ms <= state.environment().now_ms else 0


def _versions(keys: list[bytes]) -> Steps[_Versions]:
    found: _Versions = {}
    for start in range(0, len(keys), limits.READ_ROWS):
        rows = yield from read_rows(keys[start : start + limits.READ_ROWS])
        found |= {key: row.version if row is not None else 0 for key, row in rows.items()}
    return found
