"""The form in which a migration stores a document, for a collection with any number of models."""

from collections.abc import Sequence
from typing import Any, Final

from zkv.client.models.methods import Declaration
from zkv.documents.migrations import Rejected
from zkv.documents.store.layout.bson_codec import Document, encode
from zkv.errors import CodecError

_ADVICE: Final = "let the model accept and keep its own values and defaults, or convert the value in a migration"


def in_form(models: Sequence[Declaration[Any]], document: Document, kept: set[str] | None = None) -> Document:
    """Return the document in the form of the models that can read it. Raises Rejected if it has no such form.

    `kept` gets the fields whose stored value stays although a read changes it.
    """
    forms: dict[Declaration[Any], Document] = {}
    reasons = []
    for model in models:
        try:
            forms[model] = model.form.migrated(document, kept)
        except CodecError as error:
            reasons.append(str(error.__cause__ or error.what))
            if _reads(model, document):
                problem = f"cannot be stored in the form of {model.mapping.model.__name__}"
                raise Rejected(problem, f"{reasons[-1]}; {_ADVICE}") from error
    if models and not forms:
        names = " or ".join(one.mapping.model.__name__ for one in models)
        raise Rejected(f"no valid {names}", "; ".join(reasons), is_invalid=True)
    if len(forms) == 1 or len({encode(form) for form in forms.values()}) == 1:
        return next(iter(forms.values()))
    return _in_common_form(document, forms)


def _reads(model: Declaration[Any], document: Document) -> bool:
    try:
        model.mapping.read(document)
    except CodecError:
        return False
    return True


def _in_common_form(document: Document, forms: dict[Declaration[Any], Document]) -> Document:
    """Nothing says to which model the document belongs. So convert only stored fields, and only if no model objects."""
    for model, form in forms.items():
        for name in document:
            if name not in form or _is_same(form[name], document[name]):
                continue
            converted = document | {name: form[name]}
            if all(_accepts(other, document, converted, name) for other in forms if other is not model):
                document = converted
    return document


def _accepts(model: Declaration[Any], before: Document, after: Document, name: str) -> bool:
    """Whether the model reads the same after the conversion of a field, and would not convert it back."""
    try:
        reads_same = model.mapping.read(before) == model.mapping.read(after)
        return reads_same and _is_same(model.form.migrated(after).get(name), after[name])
    except CodecError:
        return False


def _is_same(one: Any, other: Any) -> bool:
    return encode({"": one}) == encode({"": other})
