"""Compiles the keywords of a JSON schema that restrict arrays."""

import operator
from typing import Any

from zkv.documents.errors import Code, DocumentError
from zkv.documents.meter import each
from zkv.documents.query.json_schema.rules import Compile, Document, Rule, Schema, Spec, failure, size, typed
from zkv.documents.values.order import sort_keys


def has_items(keyword: str, operand: Any, spec: Spec) -> Rule:
    """Compile `minItems` or `maxItems`, which bound the length of an array."""
    count = size(keyword, operand)
    fits = operator.ge if keyword == "minItems" else operator.le

    def rule(value: Any) -> Document | None:
        if not isinstance(value, list) or fits(len(value), count):
            return None
        found = failure(keyword, operand, "array did not match specified length", value)
        return found | {"numberOfItems": len(value)}

    return rule


def has_unique_items(keyword: str, operand: Any, spec: Spec) -> Rule:
    """Compile `uniqueItems`, which forbids equal elements in an array if its operand is true."""
    is_required = typed(keyword, operand, bool, "a boolean")

    def rule(value: Any) -> Document | None:
        seen = set()
        items = value if is_required and isinstance(value, list) else ()
        for item, key in zip(each(items), sort_keys(items), strict=True):
            if key in seen:
                return failure(keyword, operand, "found a duplicate item", value) | {"duplicatedValue": item}
            seen.add(key)
        return None

    return rule


def items_match(keyword: str, operand: Any, spec: Spec, compile_spec: Compile) -> Rule:
    """Compile `items`, which is one schema for all elements of an array, or a list of schemas for its first ones.

    With a list, the rule also enforces `additionalItems` on the remaining elements.
    """
    first = [compile_spec(one) for one in operand] if isinstance(operand, list) else []
    others: Schema | None = compile_spec(operand) if isinstance(operand, dict) else None
    if others is None and not isinstance(operand, list):
        raise DocumentError(f"$jsonSchema keyword '{keyword}' must be an array or an object", Code.TypeMismatch)
    additional = spec.get("additionalItems", True)
    if others is None and isinstance(additional, dict):
        others = compile_spec(additional)

    def rule(value: Any) -> Document | None:
        if not isinstance(value, list):
            return None
        if additional is False and others is None and len(value) > len(first):
            extra = value[len(first) :]
            return failure("additionalItems", False, "found additional items", value) | {"additionalItems": extra}
        for place, item in enumerate(each(value)):
            schema = first[place] if place < len(first) else others
            if schema is not None and (found := schema(item)):
                reason = "At least one item did not match the sub-schema"
                return {"operatorName": keyword, "reason": reason, "itemIndex": place, "details": found}
        return None

    return rule


def additional_items(keyword: str, operand: Any, spec: Spec) -> Rule:
    """Check the operand of `additionalItems`. Its rule accepts everything, because `items_match` enforces it."""
    if not isinstance(operand, bool | dict):
        raise DocumentError(f"$jsonSchema keyword '{keyword}' must be either an object or a boolean", Code.TypeMismatch)
    return lambda value: None
