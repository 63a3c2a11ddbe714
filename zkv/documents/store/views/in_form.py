"""Lets the stages after a view see its results in the caller's form: see `catalogue.forms`.

As in a collection, the leading stages only select and order the documents. So `find` returns them as the view has
computed them, and the caller converts each once.

A wider filter, which also selects all documents in an older form, can still move before the view's stages and use an
index.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from functools import partial
from typing import Any, Final

from zkv.documents.aggregation.stage import Context, Each, OwnStage, Step, parse_stage
from zkv.documents.aggregation.used_paths import pipeline_fields
from zkv.documents.errors import Code, DocumentError
from zkv.documents.query import compile_filter
from zkv.documents.query.normal_form import all_of
from zkv.documents.query.used_paths import filter_paths, has_expression
from zkv.documents.store.catalogue.forms import Form, Lens
from zkv.documents.store.layout.bson_codec import Document, decode
from zkv.documents.text.search import search_of, with_search

_Spec = Mapping[str, Any]
_SORTED: Final = "zkv:sorted"  # during a sort, this field has the document in the caller's form


def stages_in_form(form: Form, stages: Sequence[Any], *, converts: bool) -> list[Any]:
    """Rewrite valid stages. Unless it `converts`, the result changes no document. Raises DocumentError for `$text`."""
    parsed, done, leading = list(map(parse_stage, stages)), [], 0
    for name, spec in parsed:
        if name == "$match":
            done += _selecting(form, spec)
        elif name == "$sort":
            done += _sorting(form, spec)
        elif name in ("$skip", "$limit"):
            done.append({name: spec})
        else:
            break
        leading += 1
    if converts:
        lens = form.lens(pipeline_fields(parsed[leading:]), False)
        done.append({"$toModel": OwnStage({}, lambda _: Each(partial(map, partial(_shown, lens, is_read=True))))})
    return [*done, *stages[leading:]]


def _selecting(form: Form, spec: _Spec) -> list[Any]:
    """The first of the two stages can move before those of the view, and use an index of its collection."""
    if search_of(with_search(spec)) is not None:
        what = "a text search on a view would miss the defaults and conversions of the model"
        raise DocumentError(f"{what}; search the view's collection, or use `raw`", Code.OptionNotSupportedOnView)

    def start(context: Context) -> Step:
        return Each(partial(filter, form.filter(spec, partial(compile_filter, variables=context.variables)).matches))

    return [{"$match": all_of(list(_necessary(form, spec)))}, {"$matchModel": OwnStage(spec, start)}]


def _necessary(form: Form, spec: _Spec) -> Iterator[_Spec]:
    """Yield conditions that each match passes before its conversion: those of the filter, unless it deviates there."""
    for name, operand in spec.items():
        condition = {name: operand}
        if name == "$and":
            yield from (one for part in operand for one in _necessary(form, part))
        elif not has_expression(condition) and (paths := filter_paths(condition)):
            selectors = [form.selector(one) for path in sorted(paths) for one in form.deviations(path)]
            others = [decode(one) for one in selectors if one]
            yield {"$or": [condition, *others]} if others else condition


def _sorting(form: Form, order: _Spec) -> list[Any]:
    if "$natural" in order:  # it names no field
        return [{"$sort": order}]
    lens = form.lens(frozenset(order), True)

    def add(documents: Iterable[Document]) -> Iterator[Document]:
        return (one | {_SORTED: _shown(lens, one)} for one in documents)

    by_shown = {f"{_SORTED}.{path}": direction for path, direction in order.items()}
    return [{"$addModel": OwnStage({"as": _SORTED}, lambda _: Each(add))}, {"$sort": by_shown}, {"$unset": _SORTED}]


def _shown(lens: Lens, document: Document, is_read: bool = False) -> Any:
    return document if lens.passes((document,)) else lens.shown(document, is_read=is_read)
