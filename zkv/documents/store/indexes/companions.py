"""Gives each unique index that leaves out null a companion: the same index with the nulls and without the rule.

The companion serves sorts, filters for null, and hints. It is built and dropped with its index, and is not listed.
"""

from collections.abc import Sequence

from zkv.documents.store.indexes.declared import can_become
from zkv.documents.store.indexes.specs import default_name, numbered
from zkv.documents.store.layout.collection import COMPANION, Collection, Index


def companions_of(index: Index, indexes: Sequence[Index]) -> list[Index]:
    """Return those of `indexes` that are companions of the index."""
    if not index.allows_many_nulls:
        return []
    return [one for one in indexes if COMPANION in one.name and can_become(one, _without_rule(index))]


def with_companions(collection: Collection, added: Sequence[Index]) -> list[Index]:
    """Return the indexes of a new build with the companions that they lack. Raises DocumentError."""
    built = list(added)
    for index in added:
        if index.allows_many_nulls and not any(one.is_ready for one in companions_of(index, collection.indexes)):
            new = numbered(collection._replace(next_index=built[-1].number + 1), _without_rule(index))
            name = f"{default_name(index.key_pattern)}{COMPANION}{new.number}"
            built.append(new._replace(name=name, build=index.build))
    return built


def unneeded_companions(indexes: Sequence[Index]) -> list[Index]:
    """Return the companions whose index is not among `indexes`."""
    needed = [one for index in indexes for one in companions_of(index, indexes)]
    return [one for one in indexes if COMPANION in one.name and one not in needed]


def without_hidden(indexes: Sequence[Index]) -> list[Index]:
    """Return the ready ones of `indexes`, except the hidden ones and their companions."""
    shown = [one for one in indexes if one.is_ready and not one.options.get("hidden")]
    if len(shown) == len(indexes):
        return shown
    unneeded = unneeded_companions(shown)
    return [one for one in shown if one not in unneeded]


def _without_rule(index: Index) -> Index:
    options = index.with_nulls().options
    kept = ("key", "sparse", "partialFilterExpression", "collation")
    return index._replace(options={name: options[name] for name in kept if name in options})
