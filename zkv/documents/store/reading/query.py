"""The parameters of a query, and their compilation to a filter and a sort key."""

from collections.abc import Callable, Mapping
from functools import partial
from typing import Any, NamedTuple

from zkv.documents.aggregation.group_firsts import Firsts
from zkv.documents.collation import Collation
from zkv.documents.collation.scopes import filter_in, is_ambient, run_in
from zkv.documents.geo.near import with_near
from zkv.documents.query import Filter, compile_filter, compile_sort
from zkv.documents.query.projection import Project, compile_projection
from zkv.documents.query.sort import TIES, key_of_values, sort_values
from zkv.documents.query.variables import NO_VARIABLES
from zkv.documents.store.catalogue.forms import Form
from zkv.documents.store.planning.candidate_plans import single_id
from zkv.documents.store.planning.hints import is_id_hint
from zkv.documents.store.planning.min_max import Hint
from zkv.documents.store.planning.natural_order import NATURAL
from zkv.documents.store.planning.page_starts import Position
from zkv.documents.text.scores import adding_score, by_score_field, scored_projection, sorted_path, uses_score
from zkv.documents.values import encode_key

SortKey = Callable[[Mapping[str, Any]], Any]


class Query(NamedTuple):
    """The parameters of a query, as `find` has them.

    - `limit`: 0 means no limit.
    - `variables`: the variables that `$expr` can use.
    - `collation`: None means the collation of the command, or else the default of the collection.
    - `sample`: if not 0, that many random documents suffice. Such a query has no filter, sort or hint.
    - `distinct`: if it is a path, any documents suffice that together have each value at the path. With `Firsts`,
      any suffice that include the first of each group.
    - `needs_only_ids`: the matches may lack their other fields.
    - `form`: the filter and the sort see the documents in it.
    - `after`: the position at which the previous page has ended: see `queries.paging`. The sort ends with TIES.
    """

    filter: Mapping[str, Any] = {}
    sort: Mapping[str, Any] = {}
    skip: int = 0
    limit: int = 0
    hint: Hint = None
    variables: Mapping[str, Any] = NO_VARIABLES
    collation: Collation | None = None
    sample: int = 0
    distinct: str | Firsts = ""
    needs_only_ids: bool = False
    form: Form | None = None
    after: Position | None = None

    @property
    def only_id(self) -> bytes | None:
        """The encoded `_id` if the query needs no plan because it reads only that document, and otherwise None."""
        is_direct = self.collation is None and (not self.hint or (is_id_hint(self.hint) and NATURAL not in self.sort))
        return single_id(self.filter) if is_direct else None

    @property
    def given_sort(self) -> Mapping[str, Any]:
        """The sort without TIES."""
        return {path: direction for path, direction in self.sort.items() if path != TIES}

    def compile_filter(self) -> Filter:
        """Compile the filter with the query's variables and collation. Raises DocumentError if it is invalid."""
        spec, _ = with_near(self.filter)
        return self._compiled(spec) if self.form is None else self.form.filter(spec, self._compiled)

    def _compiled(self, spec: Mapping[str, Any]) -> Filter:
        if self.collation is None and not is_ambient():
            return compile_filter(spec, self.variables)
        return filter_in(self.collation, partial(compile_filter, spec, self.variables))

    def compile_projection(self, spec: Mapping[str, Any], filter: Filter) -> Project:
        """Compile a projection for the matches of `filter`, which is this query's. Raises DocumentError."""
        if is_ambient():  # the positional operator needs the filter in this collation
            filter = compile_filter(with_near(self.filter)[0], self.variables)
        compile_unscored = partial(compile_projection, filter=filter, variables=self.variables)
        return scored_projection(spec, self.filter, compile_unscored) if uses_score(spec) else compile_unscored(spec)

    def compile_sort(self) -> SortKey | None:
        """Compile the sort to a key function, or return None if there is no sort. Raises DocumentError."""
        if not self.sort:
            return None
        if TIES in self.sort:
            given = self._replace(sort=self.given_sort)
            return partial(_key_with_id, given._sort_key() if given.sort else None, self.sort[TIES] == -1)
        return partial(_key_with_id, self._sort_key(), False) if uses_score(self.sort) else self._sort_key()

    def _sort_key(self) -> SortKey:
        key = self._for_sort(self.sort, compile_sort)
        return key if self.collation is None and not is_ambient() else partial(run_in, self.collation, key)

    def position_of(self, document: Mapping[str, Any]) -> Position:
        """Return the position of a stored document in a sort that ends with TIES."""
        sort = self.given_sort
        find_values = self._for_sort(sort, lambda plain: partial(run_in, self.collation, sort_values, plain))
        values = dict(zip(by_score_field(sort), find_values(document), strict=True))
        return {path: values[sorted_path(path, way)] for path, way in sort.items()} | {TIES: document["_id"]}

    def key_at(self, position: Position) -> Any:
        """Return the key that `compile_sort` gives to a document at this position."""
        sort = self.given_sort
        values = {sorted_path(path, way): position[path] for path, way in sort.items()}
        key = run_in(self.collation, key_of_values, by_score_field(sort), list(values.values()))
        return key, encode_key(position[TIES], descending=self.sort[TIES] == -1)

    def _for_sort(self, sort: Mapping[str, Any], compile: Callable[[Mapping[str, Any]], SortKey]) -> SortKey:
        """Compile a function of stored documents. It sees them in the caller's form, and with their score."""
        form = self.form
        if not uses_score(sort):
            key = compile(sort)
            return key if form is None else partial(_key_in_form, form, frozenset(sort), key)
        with_score, key = adding_score(self.filter), compile(by_score_field(sort))
        if form is None:
            return lambda stored: key(with_score(stored, stored))
        return lambda stored: key(with_score(_key_in_form(form, frozenset(sort), dict, stored), stored))


def _key_with_id(key: SortKey | None, descending: bool, document: Mapping[str, Any]) -> Any:
    return () if key is None else key(document), encode_key(document["_id"], descending=descending)


def _key_in_form(form: Form, paths: frozenset[str], key: SortKey, document: Mapping[str, Any]) -> Any:
    lens = form.lens(paths, True)
    return key(document if lens.passes((document,)) else lens.shown(document))
