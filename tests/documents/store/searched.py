"""Collections with a text index of any form, and searches in them."""

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

import pytest

from tests.documents.store.shop import USERS, Shop
from zkv.documents.store.catalogue.index_library_versions import has_own_words, is_ranked
from zkv.documents.store.index_builds import text_forms
from zkv.documents.store.layout.collection import Namespace
from zkv.documents.store.reading.query_execution import Matches, Query
from zkv.documents.text.search import BY_SCORE


@contextmanager
def plain_text_indexes() -> Iterator[None]:
    """Give the text indexes that the block creates the plain form, as earlier releases have stored it."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(text_forms, "in_best_form", lambda index, _: index)
        yield


def forms(shop: Shop, namespace: Namespace = USERS) -> list[str]:
    """The forms of the text indexes, also of those that are not ready."""
    collection = shop.run(shop.new_client()._state.catalogue.current(namespace))
    texts = [one for one in collection.indexes if one.kind == "text"]
    return [("own words" if has_own_words(one) else "ranked") if is_ranked(one) else "plain" for one in texts]


def work_of_best(shop: Shop, filter: dict[str, Any], limit: int = 20) -> tuple[int, int, int]:
    """The numbers of results, of documents read and of entries read."""
    matches, found = Matches(shop.client._state, USERS, Query(filter, BY_SCORE, limit=limit)), 0
    while not matches.is_finished:
        found += len(shop.run(matches.next_page()))
    return found, matches.documents_examined, matches.keys_examined
