"""Compiles a schema once into a function that describes what is wrong with a value."""

from collections.abc import Callable
from typing import Any, Final

from zkv.documents.errors import Code, DocumentError
from zkv.documents.meter import CURRENT, each, tick
from zkv.documents.query.json_schema import arrays, objects, values
from zkv.documents.query.json_schema.rules import Compile, Document, Rule, Schema, Spec, typed
from zkv.documents.scalars.sizes import (
    OBJECT_BYTES,
    metered,
)

_ANNOTATIONS: Final = ("title", "description")
_UNSUPPORTED: Final = ("$ref", "$schema", "default", "definitions", "format", "id")


def compile_schema(spec: Any) -> Schema:
    """Return a function that lists the rules that a value breaks. Raises DocumentError for an invalid schema."""
    schema = _compile(spec)
    check = metered(lambda value, _: schema(value), is_test=True)
    return lambda value: check(value, None)


def _compile(spec: Any) -> Schema:
    tick()
    if not isinstance(spec, dict):
        raise DocumentError("$jsonSchema must be an object", Code.TypeMismatch)
    for keyword in spec:
        if keyword in _UNSUPPORTED:
            raise DocumentError(f"$jsonSchema keyword '{keyword}' is not currently supported", Code.FailedToParse)
        if keyword not in _RULES and keyword not in _NESTED and keyword not in _ANNOTATIONS:
            raise DocumentError(f"Unknown $jsonSchema keyword: {keyword}", Code.FailedToParse)
    if "type" in spec and "bsonType" in spec:
        raise DocumentError("Cannot specify both $jsonSchema keywords 'type' and 'bsonType'", Code.FailedToParse)
    rules = [_RULES[name](name, spec[name], spec) for name in _RULES if name in spec]
    rules += [_NESTED[name](name, spec[name], spec, _compile) for name in _NESTED if name in spec]

    def check(value: Any) -> list[Document]:
        meter = CURRENT.get()
        used = meter.used
        broken = [found for rule in each(rules) if (found := rule(value)) is not None]
        if broken:
            meter.grow(3 * OBJECT_BYTES * len(broken))
        else:
            meter.shrink_to(used)
        return broken

    return check


def _combined(keyword: str, operand: Any, spec: Spec, compile_spec: Compile) -> Rule:
    """Compile `allOf`, `anyOf` or `oneOf`: a value must match all, at least one, or exactly one of the schemas."""
    schemas = [compile_spec(one) for one in typed(keyword, operand, list, "an array")]
    if not schemas:
        raise DocumentError(f"$jsonSchema keyword '{keyword}' must be a non-empty array", Code.FailedToParse)

    def rule(value: Any) -> Document | None:
        broken: list[Document] = [
            {"index": place, "details": found} for place, one in enumerate(schemas) if (found := one(value))
        ]
        matching = len(schemas) - len(broken)
        if keyword == "oneOf" and matching > 1:
            places = sorted(set(range(len(schemas))) - {one["index"] for one in broken})
            reason = "more than one subschema matched"
            return {"operatorName": keyword, "reason": reason, "matchingSchemaIndexes": places}
        if (matching and keyword != "allOf") or not broken:
            return None
        return {"operatorName": keyword, "schemasNotSatisfied": broken}

    return rule


def _negated(keyword: str, operand: Any, spec: Spec, compile_spec: Compile) -> Rule:
    """Compile `not`: a value must not match the schema."""
    schema = compile_spec(typed(keyword, operand, dict, "an object"))
    return lambda value: None if schema(value) else {"operatorName": keyword, "reason": "child expression matched"}


_RULES: Final[dict[str, Callable[[str, Any, Spec], Rule]]] = {
    **dict.fromkeys(("bsonType", "type"), values.has_bson_type),
    "enum": values.is_one_of,
    **dict.fromkeys(("minimum", "maximum"), values.is_bounded),
    **dict.fromkeys(("exclusiveMinimum", "exclusiveMaximum"), values.needs_bound),
    "multipleOf": values.is_multiple,
    **dict.fromkeys(("minLength", "maxLength"), values.has_length),
    "pattern": values.matches_pattern,
    **dict.fromkeys(("minItems", "maxItems"), arrays.has_items),
    "uniqueItems": arrays.has_unique_items,
    "additionalItems": arrays.additional_items,
    **dict.fromkeys(("minProperties", "maxProperties"), objects.has_properties),
    "required": objects.requires,
}
_NESTED: Final[dict[str, Callable[[str, Any, Spec, Compile], Rule]]] = {
    "items": arrays.items_match,
    "properties": objects.properties_match,
    "patternProperties": objects.patterns_match,
    "additionalProperties": objects.others_match,
    "dependencies": objects.dependencies_match,
    **dict.fromkeys(("allOf", "anyOf", "oneOf"), _combined),
    "not": _negated,
}
