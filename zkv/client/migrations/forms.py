"""The form in which a migration stores a document, for a collection with any number of models."""

from collections.abc import Sequence
from typing import Any, Final

from zkv.client.models.conversion import ReadChanges
from zkv.client.models.methods import Declaration
from zkv.client.models.neighbours import readers_among
from zkv.documents.migrations import Rejected
from zkv.documents.store.layout.bson_codec import Document, encode
from zkv.errors import CodecError

_ADVICE: Final = "let the model accept and keep its own values and defaults, or convert the value in a migration"


def models_of(models: Sequence[Declaration[Any]], document: Document) -> list[Declaration[Any]]:
    """Select the models that may read a document: those with its tag, and those that read all kinds."""
    return [one for one in models if not one.mapping.kinds or document.get(one.mapping.tag or "") in one.mapping.kinds]


def _deciding(models: Sequence[Declaration[Any]], document: Document) -> Sequence[Declaration[Any]]:
    """Select the models that decide a document's form. A kind that the program has not declared has none."""
    if models[1:]:
        only_read = readers_among([one.records for one in models])
        models = [one for one in models if one.mapping.model not in only_read]
    if not models or (tag := models[0].mapping.tag) is None:
        return models
    readers = models_of(models, document)
    if document.get(tag) is not None:
        own = [one for one in readers if one.mapping.kinds]
        return own or [one for one in readers if tag in one.form.names]
    if not readers:
        advice = f'set it in a migration whose filter has "{tag}": None, or declare a base model without that field'
        raise Rejected(f"no tag `{tag}`", advice, is_invalid=True)
    return readers


def in_form(models: Sequence[Declaration[Any]], document: Document, kept: ReadChanges | None = None) -> Document:
    """Return the document in the form of the models that can read it. Raises Rejected if it has no such form.

    `kept` gets the fields whose stored value stays although a read changes it.
    """
    forms: dict[Declaration[Any], Document] = {}
    models, reasons = _deciding(models, document), []
    for model in models:
        try:
            forms[model] = model.form.migrated(document, kept)
        except CodecError as error:
            reasons.append(str(error.__cause__ or error.what))
            if reads(model, document, is_wary=False):
                problem = f"cannot be stored in the form of {model.mapping.model.__name__}"
                raise Rejected(problem, f"{reasons[-1]}; {_ADVICE}") from error
    if models and not forms:
        names = " or ".join(one.mapping.model.__name__ for one in models)
        raise Rejected(f"no valid {names}", "; ".join(reasons), is_invalid=True)
    if len(forms) == 1 or len({encode(form) for form in forms.values()}) == 1:
        return next(iter(forms.values()))
    for model, form in forms.items():
        others = [one for one in forms if one is not model]
        if all(one.form.names < model.form.names and _reads_same(one, document, form) for one in others):
            return form
    return _in_common_form(document, forms)


def _reads_same(model: Declaration[Any], before: Document, after: Document) -> bool:
    try:
        return bool(model.mapping.read(before, is_wary=False) == model.mapping.read(after, is_wary=False))
    except CodecError:
        return False


def reads(model: Declaration[Any], document: Document, *, is_wary: bool) -> bool:
    """Whether the model can read the document. See `ModelMapping.read` for `is_wary`."""
    try:
        model.mapping.read(document, is_wary=is_wary)
    except CodecError:
        return False
    return True


def _in_common_form(document: Document, forms: dict[Declaration[Any], Document]) -> Document:
    """The models disagree on the form. So convert only stored fields, and only if no model objects."""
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
        return _reads_same(model, before, after) and _is_same(model.form.migrated(after).get(name), after[name])
    except CodecError:
        return False


def _is_same(one: Any, other: Any) -> bool:
    return encode({"": one}) == encode({"": other})
