"""Writes paged lists as release 0.2.0 has stored them: the metadata row names each leaf."""

from zkv.gateway.redis.model.pages import Leaf, no_children
from zkv.gateway.redis.model.tree_writes import ROOT, PagedList


def store_flat_lists(monkeypatch):
    """Make all commits use that form. No list may be stored as a tree yet."""
    monkeypatch.setattr(PagedList, "settle", _flatten)


def _flatten(paged):
    if paged.separator_bytes:
        leaves = _leaves(paged.root)
        paged.root, paged.separator_bytes = no_children(ROOT), 0
        for at, leaf in enumerate(leaves):
            paged.root.add(at, leaf, paged._key_of(leaf.items[0]))


def _leaves(page):
    if isinstance(page, Leaf):
        return [page]
    return [leaf for number in page.numbers for leaf in _leaves(page.children[number])]
