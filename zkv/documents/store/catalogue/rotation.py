"""Gives each round of a background job a limited number of collections, so that its cost does not grow with them."""

from zkv.core.shardmap.partitioner import after_prefix
from zkv.documents.store.catalogue.catalogue import name_in
from zkv.documents.store.catalogue.view import VIEW_ON
from zkv.documents.store.layout import requests
from zkv.documents.store.layout.collection import Collection, decode_name_row
from zkv.documents.store.layout.keys import CATALOGUE_NAMES
from zkv.documents.store.layout.requests import Steps
from zkv.errors import NoSuchTable


class Rotation:
    """Lists the collections in the order of their names, `size` at a time, and then again. No right is checked.

    The keys of their name rows begin with `prefix`.
    """

    def __init__(self, size: int, prefix: bytes = CATALOGUE_NAMES) -> None:
        self._prefix = prefix
        self._size = size
        self._position: bytes | None = None

    @property
    def is_at_start(self) -> bool:
        """Whether the next round begins with the first name."""
        return self._position is None

    def next_names(self) -> Steps[list[Collection]]:
        """List the collections of the next round, without their indexes."""
        end = after_prefix(self._prefix)
        try:
            page = yield requests.scan_page(self._prefix, end, limit=self._size, position=self._position)
        except NoSuchTable:
            self._position = None
            return []
        self._position = page.position
        found = [decode_name_row(name_in(key.partition(b"/n")[2]), value, version) for key, version, value in page.rows]
        return [listed for listed in found if VIEW_ON not in listed.options]
