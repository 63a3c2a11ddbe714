"""The search of a typed collection."""

from typing import Any

from zkv.client.documents.blocking import Scope
from zkv.client.documents.searches import Search
from zkv.client.models.methods import Declaration, ModelMethods
from zkv.core.client.steps import Steps
from zkv.documents.methods import CollectionMethods, SortSpec, Spec


class _SearchMethods(ModelMethods[Any]):
    def prepare(self, filter: Spec, sort: SortSpec) -> Steps[tuple[CollectionMethods, Spec, SortSpec]]:
        plain = yield from self._plain()
        return plain, self._filter(filter, {}), self._order(sort)  # a token needs one filter, whatever is cached


def of_models(scope: Scope[Any], declared: Declaration[Any], filter: Spec) -> Search:
    """Return the search for a filter that has the names and values of the model."""
    return Search(_SearchMethods(scope, declared).prepare, filter, declared.mapping.read)
