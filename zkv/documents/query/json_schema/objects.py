"""Compiles the keywords of a JSON schema that restrict objects."""

import operator
from collections.abc import Callable, Mapping
from typing import Any

from zkv.documents.errors import Code, DocumentError
from zkv.documents.meter import each, grow
from zkv.documents.query.json_schema.rules import Compile, Document, Rule, Schema, Spec, failure, size, typed
from zkv.documents.query.patterns import pattern_matches, pattern_of
from zkv.documents.values.order import is_string

_Pattern = tuple[str, Callable[[object], bool], Schema]


def requires(keyword: str, operand: Any, spec: Spec) -> Rule:
    """Compile `required`, which lists the fields that an object must have."""
    names = _names(keyword, operand)

    def rule(value: Any) -> Document | None:
        missing = sorted(name for name in each(names) if name not in value) if isinstance(value, Mapping) else []
        if not missing:
            return None
        grow(8 * len(missing))
        return {"operatorName": keyword, "specifiedAs": {keyword: operand}, "missingProperties": missing}

    return rule


def has_properties(keyword: str, operand: Any, spec: Spec) -> Rule:
    """Compile `minProperties` or `maxProperties`, which bound the number of fields of an object."""
    count = size(keyword, operand)
    fits = operator.ge if keyword == "minProperties" else operator.le

    def rule(value: Any) -> Document | None:
        if not isinstance(value, Mapping) or fits(len(value), count):
            return None
        found = failure(keyword, operand, "specified number of properties was not satisfied", value)
        return found | {"numberOfProperties": len(value)}

    return rule


def properties_match(keyword: str, operand: Any, spec: Spec, compile_spec: Compile) -> Rule:
    """Compile `properties`: each listed field must match its schema if the object has that field."""
    schemas = {name: compile_spec(one) for name, one in typed(keyword, operand, dict, "an object").items()}

    def rule(value: Any) -> Document | None:
        if not isinstance(value, Mapping):
            return None
        broken = []
        for name, schema in each(schemas.items()):
            if name in value and (found := schema(value[name])):
                described = {key: operand[name][key] for key in ("title", "description") if key in operand[name]}
                broken.append({"propertyName": name, **described, "details": found})
        return {"operatorName": keyword, "propertiesNotSatisfied": broken} if broken else None

    return rule


def patterns_match(keyword: str, operand: Any, spec: Spec, compile_spec: Compile) -> Rule:
    """Compile `patternProperties`: each field whose name matches a pattern must match the schema of that pattern."""
    patterns = _patterns(operand, compile_spec)

    def rule(value: Any) -> Document | None:
        broken = [
            {"propertyName": name, "regexMatched": pattern, "details": found}
            for name, item in (value.items() if isinstance(value, Mapping) else ())
            for pattern, matches, schema in each(patterns)
            if matches(name) and (found := schema(item))
        ]
        return {"operatorName": keyword, "details": broken} if broken else None

    return rule


def others_match(keyword: str, operand: Any, spec: Spec, compile_spec: Compile) -> Rule:
    """Compile `additionalProperties`, for the fields that neither `properties` nor `patternProperties` covers.

    True allows them, false forbids them, and a schema must match each of them.
    """
    if not isinstance(operand, bool | dict):
        raise DocumentError(f"$jsonSchema keyword '{keyword}' must be either an object or a boolean", Code.TypeMismatch)
    named = spec.get("properties", {})
    patterns = _patterns(spec.get("patternProperties", {}), compile_spec)
    schema = compile_spec(operand) if isinstance(operand, dict) else None

    def rule(value: Any) -> Document | None:
        if operand is True or not isinstance(value, Mapping):
            return None
        others = [
            name
            for name in each(value)
            if name not in named and not any(matches(name) for _, matches, _ in each(patterns))
        ]
        grow(8 * len(others))
        if schema is None:
            found = {"operatorName": keyword, "specifiedAs": {keyword: False}, "additionalProperties": others}
            return found if others else None
        for name in others:
            if details := schema(value[name]):
                reason = "at least one additional property did not match the sub-schema"
                return {"operatorName": keyword, "reason": reason, "failingProperty": name, "details": details}
        return None

    return rule


def dependencies_match(keyword: str, operand: Any, spec: Spec, compile_spec: Compile) -> Rule:
    """Compile `dependencies`: an object with a listed field must also have certain fields, or match a schema."""
    parts: dict[str, Schema] = {}
    for name, one in typed(keyword, operand, dict, "an object").items():
        parts[name] = compile_spec(one if isinstance(one, dict) else {"required": one})

    def rule(value: Any) -> Document | None:
        broken = [
            {"conditionalProperty": name, "details": found}
            for name, schema in (each(parts.items()) if isinstance(value, Mapping) else ())
            if name in value and (found := schema(value))
        ]
        return {"operatorName": keyword, "failingDependencies": broken} if broken else None

    return rule


def _patterns(operand: Any, compile_spec: Compile) -> list[_Pattern]:
    given = typed("patternProperties", operand, dict, "an object")
    return [(pattern, pattern_matches(pattern_of(pattern, "")), compile_spec(one)) for pattern, one in given.items()]


def _names(keyword: str, operand: Any) -> list[str]:
    names = typed(keyword, operand, list, "an array")
    if not names:
        raise DocumentError(f"$jsonSchema keyword '{keyword}' cannot be an empty array", Code.FailedToParse)
    if not all(is_string(name) for name in names) or len(set(names)) < len(names):
        raise DocumentError(f"$jsonSchema keyword '{keyword}' must have different strings", Code.FailedToParse)
    return names
