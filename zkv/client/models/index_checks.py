"""Refuses declared indexes that cannot work, without a request.

The store decides which indexes a collection can have. This module asks it, and words the refusal for a declaration.
"""

from collections.abc import Callable, Iterator, Sequence
from enum import Enum
from functools import lru_cache
from itertools import combinations, islice
from typing import Any, Final, Literal

from zkv.client.models.filter_values import may_be_text
from zkv.client.models.shapes import ANY, Refused, Shape, converts_objects, fields_in, is_array
from zkv.documents.errors import Code, DocumentError
from zkv.documents.store.catalogue.templates import BLANK
from zkv.documents.store.index_builds.declarations import Specs, definitions
from zkv.documents.store.index_builds.migration import wanted_indexes
from zkv.documents.store.layout.bson_codec import Document, decode, encode
from zkv.documents.store.layout.collection import Collection
from zkv.errors import InvalidRequest

_NAMED_PATHS_MAX: Final = 5


def require_possible(collection: str, handles: Sequence[Specs]) -> None:
    """Raise InvalidRequest unless a collection can have the indexes of all these handles."""
    _require_possible(collection, encode({"": handles}))


@lru_cache(256)  # a program can open its collections for each request
def _require_possible(collection: str, encoded: bytes) -> None:
    handles = decode(encoded)[""]
    specs = [spec for one in handles for spec in one if not _depends_on_default_collation(spec)]
    if handles[1:]:
        advice = "declare the same one in all its handles; to change it in a notebook, make a new App"
        _require(wanted_indexes, collection, specs, advice)
        specs = list({spec["name"]: spec for spec in specs}.values())
    _require(definitions, collection, specs)


def _depends_on_default_collation(spec: Document) -> bool:
    """Whether only the stored collection shows that an index is possible, or that it differs from another one."""
    collation = spec.get("collation") or {}
    return bool(collation) and ("_id" in spec["key"] or (collation.get("locale") == "simple" and not _is_text(spec)))


def _require(check: Callable[[Collection, Specs], object], name: str, specs: list[Document], way: str = "") -> None:
    """Refuse the smallest part of the indexes that `check` refuses. `way` is the advice for a conflict of two."""

    def refusal(*some: Document) -> str:
        try:
            check(BLANK, some)
        except DocumentError as error:
            return "" if error.code == Code.NotImplemented else error.what  # a read needs no missing library
        return ""

    if not (of_all := refusal(*specs)):
        return
    for spec in specs:
        if what := refusal(spec):
            raise InvalidRequest(f"{name} cannot have the index {spec['name']}: {what}", advice="correct the index")
    for pair in combinations(specs, 2):
        if refusal(*pair):
            what, advice = _conflict(*pair)
            raise InvalidRequest(f"{name} cannot have {what}", advice=way or advice)
    raise InvalidRequest(f"{name} cannot have all its indexes: {of_all}", advice="declare fewer")


def _conflict(one: Document, other: Document) -> tuple[str, str]:
    """Return the rule that two indexes break, and the way out."""
    names = f"{one['name']} and {other['name']}"
    if _is_text(one) and _is_text(other):
        advice = 'declare one with all the fields, as in `zkv.Index([("title", "text"), ("body", "text")])`'
        return f"both {names}, because a collection has at most one text index", advice
    if one["name"] == other["name"]:
        return f"two different indexes with the name {one['name']}", "declare only one, or give one another `name`"
    return f"both {names}, which have the same fields, filter, collation, `unique` and `sparse`", "declare only one"


def _is_text(spec: Document) -> bool:
    return "text" in spec["key"].values()


def require_text(model: Shape, path: str) -> None:
    """Raise Refused if a text index would never find a text at this path of a model. Its names are those in Python."""
    found = list(_shapes_at(model, path.split(".")))
    if not found or any(map(_holds_text, found)):
        return
    inner = dict.fromkeys(islice((one for shape in found for one in _text_paths(shape, path, set())), _NAMED_PATHS_MAX))
    advice = f"name the texts within it, such as `{'`, `'.join(inner)}`" if inner else "leave it out"
    what = f"a text index covers only texts and lists of texts, and `{path}` never holds one"
    raise Refused(what, f'{advice}; the field "$**" stands for all texts of a document')


def _shapes_at(shape: Shape, names: Sequence[str]) -> Iterator[Shape]:
    """Yield what each alternative can store at a path. Any value can be stored where a validator converts it."""
    if not names:
        yield shape
        return
    for one in (shape, shape.items):
        if one.may_be_dict:
            yield from _shapes_at(one.entries, names[1:])
        for kind in one.models:
            fields = [field for field in fields_in(kind) if names[0] in (field.name, field.stored)]
            for field in fields:
                is_converted = field.converts or converts_objects(kind)
                yield from _shapes_at(ANY if is_converted else field.shape, names[1:])
            if not fields and (extras := Shape(kind).entries).options:
                yield from _shapes_at(extras, names[1:])


def _holds_text(shape: Shape) -> bool:
    both = (shape, shape.items)
    kinds = [kind for one in both for kind, _ in one.options if kind is not Literal and not issubclass(kind, Enum)]
    values = [type(value.value if isinstance(value, Enum) else value) for one in both for value in one.choices]
    return any(map(may_be_text, kinds + values)) or any(map(is_array, values))


def _text_paths(shape: Shape, path: str, seen: set[Any]) -> Iterator[str]:
    """Yield the paths of the texts at and below a path. It enters each model once."""
    if _holds_text(shape):
        yield path
    for one in (shape, shape.items):
        if one.may_be_dict and _holds_text(one.entries):
            yield f"{path}.KEY"
        for kind in [kind for kind in one.models if kind not in seen]:
            seen.add(kind)
            for field in fields_in(kind):
                yield from _text_paths(field.shape, f"{path}.{field.name}", seen)
