"""The search of a typed collection."""

from typing import Any

from zkv.client.documents.blocking import Scope
from zkv.client.documents.searches import Search
from zkv.client.models.methods import Declaration, ModelMethods
from zkv.client.models.queries import Translation
from zkv.core.client.steps import Steps
from zkv.documents.methods import CollectionMethods, SortSpec, Spec
from zkv.errors import CodecError


class _SearchMethods(ModelMethods[Any]):
    def prepare(self, filter: Spec, sort: SortSpec) -> Steps[tuple[CollectionMethods, Spec, SortSpec]]:
        plain = yield from self._plain()
        return plain, self._filter(filter, {}), self._order(sort)  # a token needs one filter, whatever is cached

    def check_field(self, path: str) -> None:
        self._mapping.attempt("the field of an excerpt is invalid", Translation(self._mapping).order, {path: 1})
        names = {one.stored: one.name for one in self._mapping.fields}
        if (first := path.partition(".")[0]) in names and first not in names.values():
            raise CodecError(f"the field of an excerpt has its name in Python; write {names[first]!r} for {first!r}")


def of_models(scope: Scope[Any], declared: Declaration[Any], filter: Spec) -> Search:
    """Return the search for a filter that has the names and values of the model."""
    methods = _SearchMethods(scope, declared)
    return Search(methods.prepare, filter, declared.mapping.read, check_field=methods.check_field)
