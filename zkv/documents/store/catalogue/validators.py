"""Decides which documents a collection accepts, and whether change streams get a document's earlier state.

Each write needs these options, so they are stored in the index row, whose version each write requires.
"""

from collections.abc import Callable, Mapping
from functools import lru_cache
from typing import Any, Final, NamedTuple

from zkv.documents.collation import parse_collation
from zkv.documents.collation.scopes import function_in
from zkv.documents.errors import Code, DocumentError
from zkv.documents.query import compile_filter
from zkv.documents.query.conditions import is_operators
from zkv.documents.query.json_schema import compile_schema
from zkv.documents.scalars.sizes import size_of
from zkv.documents.store.catalogue.forms import TextSearch
from zkv.documents.store.layout.bson_codec import Document, decode, encode
from zkv.documents.store.layout.collection import Collection

# A caller's own rule. It gets the document before and after a write, and refuses that by a DocumentError.
# It returns searches for its `_id` and unique values. If one of them finds any, the document is a duplicate.
WriteCheck = Callable[[Collection, Document | None, Document | None], list[TextSearch]]
IMAGES: Final = "changeStreamPreAndPostImages"
OPTIONS: Final = ("validator", "validationLevel", "validationAction", IMAGES)
_CHOICES: Final = {"validationLevel": ("off", "moderate", "strict"), "validationAction": ("error", "warn")}
_REASONS_BYTES: Final = 64 * 1024
_SCHEMA: Final = "$jsonSchema"
_KEEPS_BEFORE: Final = encode({"before": True})[4:]  # the last field of `validation_of`


class _Rules(NamedTuple):
    """A compiled validator. `reasons` says why a document is refused, and returns an empty dict for a valid one."""

    reasons: Callable[[Document], Document]
    is_moderate: bool


def check_options(command: str, options: Mapping[str, Any]) -> None:
    """Raise DocumentError if the validator, its level or action, or the option for images is invalid.

    `command` is the name of the command, for the error message.
    """
    for name, allowed in _CHOICES.items():
        if options.get(name, allowed[0]) not in allowed:
            what = f"Enumeration value '{options[name]}' for field '{command}.{name}' is not a valid value."
            raise DocumentError(what, Code.BadValue)
    for name in ("validator", IMAGES):
        if not isinstance(options.get(name, {}), Mapping):
            raise DocumentError(f"the field '{command}.{name}' must be an object", Code.TypeMismatch)
    compile_filter(options.get("validator", {}))


def validation_of(options: Mapping[str, Any]) -> bytes:
    """Encode a collection's validator and its option for pre-images, for the index row.

    A validator that is off or only warns is left out. If no validator remains and pre-images are off, the result is
    b"".
    """
    level, action = options.get("validationLevel", "strict"), options.get("validationAction", "error")
    validator = {} if level == "off" or action == "warn" else options.get("validator") or {}
    keeps_before = bool(options.get(IMAGES, {}).get("enabled"))
    if not validator and not keeps_before:
        return b""
    collation = {"collation": options["collation"]} if options.get("collation") else {}
    return encode({"validator": validator, **collation, "moderate": level == "moderate", "before": keeps_before})


def keeps_before(validation: bytes) -> bool:
    """Whether these options from `validation_of` ask writes to keep the earlier document for change streams."""
    return validation.endswith(_KEEPS_BEFORE)  # a write without a check must not need the compiled validator


def require_valid(validation: bytes, before: Document | None, after: Document) -> None:
    """Raise DocumentError if the validator refuses the document `after`.

    `before` is the stored document, if there is one. At the level `moderate`, a document that was already invalid may
    stay so.
    """
    if not validation:
        return
    validator = _compiled(validation)
    reasons = validator.reasons(after)
    if reasons and not (validator.is_moderate and before is not None and validator.reasons(before)):
        details = {"errInfo": {"failingDocumentId": after["_id"], "details": _shortened(reasons)}}
        raise DocumentError("Document failed validation", Code.DocumentValidationFailure, details=details)


def _shortened(reasons: Document) -> Document:
    """Replace very large reasons by a summary. Each broken rule repeats the value, so they can exceed the document."""
    is_large = size_of(reasons, most=_REASONS_BYTES).encoded > _REASONS_BYTES
    return {"operatorName": reasons["operatorName"], "truncated": True} if is_large else reasons


@lru_cache(maxsize=256)
def _compiled(validation: bytes) -> _Rules:
    stored = decode(validation)
    collation = parse_collation(stored.get("collation"))
    return _Rules(function_in(collation, lambda: _reasons(stored["validator"])), stored["moderate"])


def _reasons(spec: Document) -> Callable[[Document], Document]:
    if not spec:
        return lambda document: {}
    if list(spec) == [_SCHEMA]:
        schema = compile_schema(spec[_SCHEMA])

        def broken_rules(document: Document) -> Document:
            broken = schema(document)
            return {"operatorName": _SCHEMA, "schemaRulesNotSatisfied": broken} if broken else {}

        return broken_rules
    matches = compile_filter(spec).matches
    described = {"operatorName": _operator(spec), "specifiedAs": spec, "reason": "the document did not match"}
    return lambda document: {} if matches(document) else described


def _operator(spec: Document) -> str:
    """Return the `operatorName` that MongoDB reports when a document fails this validator filter."""
    name, value = next(iter(spec.items()))
    if len(spec) > 1:
        return "$and"
    return name if name.startswith("$") else next(iter(value)) if is_operators(value) else "$eq"
