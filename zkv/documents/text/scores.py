"""Implements `{$meta: "textScore"}` by giving documents their score in a hidden field while it is needed."""

from collections.abc import Callable, Mapping
from typing import Any, Final

from zkv.documents.errors import DocumentError
from zkv.documents.meter import each
from zkv.documents.query.sort import TIES
from zkv.documents.text.search import TextSearch, search_of, with_search
from zkv.documents.values.metadata import Metadata, is_inclusion

Spec = Mapping[str, Any]

_SCORE: Final = Metadata("textScore", "text score")
SCORE_FIELD: Final = _SCORE.field


def uses_score(spec: Any) -> bool:
    """Return whether a sort, a projection or a stage needs the score."""
    return _SCORE.is_used(spec)


def sorts_by_score(sort: Spec) -> bool:
    """Return whether a sort puts the best scores first. That of a pipeline uses SCORE_FIELD."""
    return next(iter(_SCORE.sort(sort).items()), None) == (SCORE_FIELD, -1)


def orders_ties_by_id(sort: Spec, *, is_by_bytes: bool) -> bool:
    """Return whether a sort by the score orders equal ones as their encoded `_id`s. `is_by_bytes`: `_id` sorts so."""
    second = list(sort.items())[1:2]
    return second in ([], [(TIES, 1)]) or (is_by_bytes and second == [("_id", 1)])


def sorted_path(path: str, direction: Any) -> str:
    """Return the path that a field of a sort orders by. That is SCORE_FIELD for the score."""
    return SCORE_FIELD if direction == _SCORE.operator else path


def by_score_field(sort: Spec) -> Spec:
    """Rewrite a sort order so that it takes the score from SCORE_FIELD."""
    return _SCORE.sort(sort)


def adding_score(filter: Spec) -> Callable[[Spec, Spec], Spec]:
    """Return a function that gives a document, as its caller sees it, the SCORE_FIELD of its stored form.

    `filter` is a result of `with_search`. Raises DocumentError if it has no `$text`.
    """
    search = _required(search_of(filter))
    return lambda shown, stored: {**shown, SCORE_FIELD: search.score(stored)}


def scored_projection(
    projection: Spec, filter: Spec, compile_projection: Callable[[Spec], Callable[[Spec], dict[str, Any]]]
) -> Callable[[Spec], dict[str, Any]]:
    """Compile a projection of `find` that uses the text score. Raises DocumentError if the filter has no `$text`.

    A field that is just `{$meta: "textScore"}` is added to the result, and does not make the projection an inclusion.
    """
    search = _required(search_of(filter))
    added = [path for path, value in projection.items() if value == _SCORE.operator]
    others = {path: value for path, value in projection.items() if path not in added}
    if is_inclusion(others):
        first, last = compile_projection(_SCORE.expression(projection)), None
    else:
        first, last = compile_projection(others), [path.split(".") for path in added]

    def project(document: Spec) -> dict[str, Any]:
        score = search.score(document)
        if last is None:
            return first({**document, SCORE_FIELD: score})
        result = first(document)
        for path in last:
            result = _with_value(result, path, score)
        return result

    return project


def scored_stages(stages: list[tuple[str, Any]]) -> list[tuple[str, Any]]:
    """Parse the `$text` of a pipeline into a TextSearch, and rewrite uses of the score to read a hidden field.

    Raises DocumentError if `$text` comes after a stage other than `$match`, or if the score is used without `$text`.
    """
    search = None
    for place, (name, spec) in enumerate(each(stages)):
        if name == "$match" and isinstance(spec, Mapping) and search_of(filter := with_search(spec)) is not None:
            if any(before != "$match" for before, _ in stages[:place]):
                raise DocumentError("$match with $text is only allowed as the first pipeline stage", 17313)
            search, stages = search_of(filter), [*stages[:place], (name, filter), *stages[place + 1 :]]
    if not any(uses_score({name: spec}) for name, spec in stages):
        return stages
    _required(search).adds_score = True
    return _SCORE.stages(stages)


def _with_value(value: Any, path: list[str], score: float) -> Any:
    if not path:
        return score
    if isinstance(value, list):
        return [_with_value(item, path, score) for item in each(value)]
    document = value if isinstance(value, Mapping) else {}
    return {**document, path[0]: _with_value(document.get(path[0]), path[1:], score)}


def _required(search: TextSearch | None) -> TextSearch:
    if search is None:
        raise _SCORE.unavailable()
    return search
