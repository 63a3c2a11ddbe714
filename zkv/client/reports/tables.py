"""The table of a declared collection: its columns, and their values in stored documents.

The values are those that the first stage of a typed pipeline gets. A document in the model's form is decoded only at
the needed fields, and the model's lens reads any other one.
"""

from collections.abc import Sequence
from typing import Any, Final, NamedTuple

from zkv.client.models.indexes import DeclaredIndexes
from zkv.client.models.methods import Declaration
from zkv.client.models.shapes import ANY, Field, Refused, Shape
from zkv.client.models.values import Values
from zkv.client.reports.columns import Column, Misfit, columns_of, json_type
from zkv.client.reports.secrets import contains_secret
from zkv.documents.errors import Code, DocumentError
from zkv.documents.store.index_builds.awaited_ttls import DeclaredTtls
from zkv.documents.store.layout import field_cutting
from zkv.documents.store.layout.bson_codec import Document, decode, decode_joined
from zkv.documents.store.layout.collection import Collection
from zkv.errors import InvalidRequest

TENANT: Final = "tenant"
_PAGE_DOCUMENTS: Final = 256  # `field_cutting` takes many small documents together


class Table(NamedTuple):
    """What the program has declared about a collection. A collection of dicts has no `model`.

    `secrets` has the stored name and annotations of each field in which any model of the collection has a secret.
    """

    name: str
    per_tenant: bool
    model: Declaration[Any] | None
    indexes: tuple[DeclaredIndexes, ...]
    secrets: tuple[tuple[str, tuple[Any, ...]], ...] = ()

    @property
    def cuts_times(self) -> bool:
        """Whether its writes and filters cut a datetime to milliseconds."""
        return self.model is not None and self.model.mapping.times != "exact"

    @property
    def ttls(self) -> list[DeclaredTtls]:
        """The declarations by which documents expire before an index is built."""
        return [found for one in self.indexes if (found := one.ttls_of(self.name))]

    def columns(self) -> list[Column]:
        """Derive the columns. Raises InvalidRequest."""
        if self.model is None:
            return [Column("document", None, json_type(ANY, Values("utc")))]
        mapping = self.model.mapping
        with mapping.refusing("it cannot be a table"):
            fields = {one.name: (one.stored, self._shape_of(one)) for one in mapping.fields}
            if columns := columns_of(fields, mapping.values(), (mapping.shape,)):
                return columns
            raise Refused(f"{mapping.model.__name__} has no field that is not a secret", "give it one")

    def shown(
        self, collection: Collection, contents: Sequence[bytes], columns: Sequence[Column]
    ) -> list[Document | Misfit | None]:
        """Return each document with the values of these columns, or None if it is of another kind than the model.

        Raises DocumentError if the model may not use the collection.
        """
        if self.model is None:
            return list(decode_joined(b"".join(contents))) if columns else [{}] * len(contents)
        mapping, records = self.model.mapping, self.model.records
        if reason := records.disagreement(collection.records):
            what = f"{mapping.model.__name__} cannot use the collection {collection.namespace}: {reason}"
            raise DocumentError(what, Code.IllegalOperation)
        names = frozenset(str(one.stored) for one in columns)
        # Without a record, a document can have a field under another name, and would seem to lack it.
        is_unsettled = bool(records.other_names and records.missing(collection.records))
        found: list[Document | Misfit | None] = []
        for start in range(0, len(contents), _PAGE_DOCUMENTS):
            found += _page(self.model, contents[start : start + _PAGE_DOCUMENTS], names, is_unsettled)
        return found

    def _shape_of(self, field: Field) -> Shape:
        """A column also gets the values of the other models, so it must know their secrets."""
        own = field.shape.annotations
        others = [hint for name, hints in self.secrets if name == field.stored and hints != own for hint in hints]
        return Shape(*own, *others) if others else field.shape


class Need(NamedTuple):
    """A table with all its `columns`, of which a query reads the `used` ones."""

    table: Table
    columns: list[Column]
    used: list[Column]


def secrets_of(models: Sequence[Declaration[Any]]) -> tuple[tuple[str, tuple[Any, ...]], ...]:
    """Return the `secrets` of a table with these models."""
    fields = [field for one in models for field in one.mapping.fields if contains_secret(field.shape)]
    return tuple((name, field.shape.annotations) for field in fields for name in field.names)


def base_model(models: Sequence[Declaration[Any]]) -> Declaration[Any]:
    """Choose the model that reads all documents of the others, and has the most fields. Raises InvalidRequest."""
    models[0].require_fit()
    models = [one for one in models if one.mapping.model not in one.beside.readers]
    mapping = models[0].mapping
    with mapping.refusing("it cannot be a table"):
        kinds = {kind for one in models for kind in one.mapping.kinds}
        bases = [one for one in models if not one.mapping.kinds]
        if bases := bases or [one for one in models if kinds <= set(one.mapping.kinds)]:
            return sorted(bases, key=lambda one: len(one.mapping.fields))[-1]
    what = f"{mapping.collection} has several kinds of documents, but no base model that gives a table its columns"
    raise InvalidRequest(what, advice=f"declare one with tag={mapping.tag!r} and the field `{mapping.tag}: str`")


def _page(
    model: Declaration[Any], contents: Sequence[bytes], names: frozenset[str], is_unsettled: bool
) -> Sequence[Document | Misfit | None]:
    tag, kinds = str(model.mapping.tag), model.mapping.kinds
    if not names and not kinds:
        return [{}] * len(contents)
    kept = {one.encode() for one in (names | {tag} if kinds else names)}
    cut = None if is_unsettled else field_cutting.cut(contents, kept)
    documents, lens = decode_joined(b"".join(cut or contents)), model.form.lens(names, True)
    if not kinds and not is_unsettled and lens.passes(documents):
        return documents

    def shown(document: Document, content: bytes) -> Document | Misfit | None:
        if kinds and document.get(tag) not in kinds:
            return None
        if is_unsettled and (found := next(model.records.other_names_in(document), None)):
            return Misfit(f"the name `{found[0]}`, which the model stores as `{found[1]}`")
        try:
            return document if lens.passes((document,)) else lens.shown(decode(content))
        except DocumentError:
            return Misfit("a value that the model reads, but cannot store")

    return list(map(shown, documents, contents))
