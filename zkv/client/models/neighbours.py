"""Decides whether the models that one program declares for a collection fit together, so that no call needs a guess."""

from collections.abc import Sequence
from itertools import permutations
from typing import Any, Final, Literal

from zkv.client.models.records import ModelRecords
from zkv.client.models.shapes import Field, Refused

_ADD_TAG: Final = (
    'give each model a tag such as `kind: Literal["cat"] = "cat"`, declare it with tag="kind", store the tags by a '
    'migration such as `@cats.migration({"kind": None, "lives": {"$exists": True}})`, and run `zkv migrate`'
)


def conflict_of(models: Sequence[ModelRecords]) -> str:
    """Say why one program must not declare these models for one collection, or return ""."""
    models = list(filter(_is_usable, models))
    for one, other in permutations(models, 2):
        names = f"{one.mapping.model.__name__} and {other.mapping.model.__name__}"
        if one.mapping.tag != other.mapping.tag:
            return f"{names} are declared with different tags; give all of them the same `tag`"
        for _, path, new in one.contradicted(other.own):
            return (
                f"{names} store `{path}` under different names; declare `Field(alias={new!r})` in both, or remove one"
            )
        if set(one.kinds) == set(other.kinds) and _literals(one) != _literals(other):
            return f"{names} differ in a `Literal` of one value, so they are two kinds; {_ADD_TAG}"
    for one in models:
        if _full_model(one, models) is None:
            names = " and ".join(other.mapping.model.__name__ for other in models if set(other.kinds) == set(one.kinds))
            return f"none of {names} has all fields of the others; declare such a model too, or {_ADD_TAG}"
    return ""


def readers_among(models: Sequence[ModelRecords]) -> set[Any]:
    """Select the smaller models with a field of their own. Their writes would make a second kind of documents."""
    models = list(filter(_is_usable, models))
    return {one.mapping.model for one in models if _further(one, _full_model(one, models) or one)}


def _full_model(own: ModelRecords, models: Sequence[ModelRecords]) -> ModelRecords | None:
    """Return the model of this kind whose documents all others can show. One with all their fields comes first."""
    alike = [one for one in models if set(one.kinds) == set(own.kinds)]
    by_size = sorted(alike, key=lambda full: any(_further(one, full) for one in alike))
    return next((full for full in by_size if all(_is_smaller(one, full) for one in alike)), None)


def _is_smaller(one: ModelRecords, full: ModelRecords) -> bool:
    """Its own fields must have defaults. It must lack more fields than it adds, or a required one."""
    own, lacked = _further(one, full), _further(full, one)
    lacks_more = len(lacked) > len(own) or any(field.is_required for field in lacked)
    return not own or (lacks_more and not any(field.is_required for field in own))


def _further(one: ModelRecords, other: ModelRecords) -> list[Field]:
    names = {"_id", *(field.stored for field in other.mapping.fields)}
    return [field for field in one.mapping.fields if field.stored not in names]


def foreign_names(own: ModelRecords, models: Sequence[ModelRecords]) -> set[str]:
    """Return the names that show a document to be of another kind, so that the model must not replace it.

    These are the tag, and the further fields of each declared model that does more than add fields with defaults.
    The caller may mean to erase them or to keep them.
    """
    fields, found = {one.stored: one for one in own.mapping.fields}, {own.mapping.tag or "_id"}
    for other in models:
        if other.mapping.model is not own.mapping.model and _is_usable(other) and other.kinds == own.kinds:
            theirs = [one for one in other.mapping.fields if one.stored != "_id"]
            if any(_differs(fields.get(one.stored), one) for one in theirs):
                found.update(one.stored for one in theirs)
    return found - {"_id", *fields}


def _differs(own: Field | None, other: Field) -> bool:
    if own is None:
        return other.is_required or bool(other.shape.choices)
    defaults = [one.default() if one.default and one.is_constant else one.is_required for one in (own, other)]
    return bool(defaults[0] != defaults[1])


def _is_usable(model: ModelRecords) -> bool:
    """A model whose annotations zkv cannot read is refused by its own calls, and has stored nothing."""
    try:
        return model.mapping.fields is not None
    except Refused, NameError:
        return False


def _literals(model: ModelRecords) -> dict[str, Any]:
    shapes = {one.stored: one.shape for one in model.mapping.fields if len(one.shape.choices) == 1}
    return {name: one.choices[0] for name, one in shapes.items() if [kind for kind, _ in one.options] == [Literal]}
