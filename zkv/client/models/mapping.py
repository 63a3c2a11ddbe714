"""Converts between models and documents, and refuses each write that a read would not return as it was given."""

import re
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager, suppress
from functools import cached_property, partial
from typing import Any, Final, Literal, get_args
from uuid import UUID, uuid4

from bson import Binary, ObjectId, Regex

from zkv.client.models.building import build, builder, by_either_library, field_validator, require_loadable
from zkv.client.models.factories import has_varying_default
from zkv.client.models.kinds import has_other_literal
from zkv.client.models.loading import Unsteady
from zkv.client.models.shapes import ANY, Field, Refused, Shape, fields_in, is_model, is_pydantic, is_root_model
from zkv.client.models.undeclared import declared_fields
from zkv.client.models.values import StoredSet, Times, Values, WrittenValues
from zkv.core.client.codecs.diagnosis import changed_part
from zkv.documents.errors import LIMITS_OF_PYTHON, Code, DocumentError
from zkv.documents.meter import NotBrief
from zkv.documents.scalars.numbers import LONG_MAX, LONG_MIN
from zkv.documents.scalars.types import shown
from zkv.documents.store.layout.bson_codec import Document, decode, encode
from zkv.documents.values.order import sort_key
from zkv.errors import CodecError, Effect, InvalidRequest, ZkvError

_NEW_IDS: Final[dict[type, Callable[[], Any]]] = {
    ObjectId: ObjectId,
    object: ObjectId,
    UUID: uuid4,
    str: lambda: str(ObjectId()),
}
_MISSING: Final = object()


class ModelMapping[M]:
    """The documents of one model.

    - `collection` is the full name of their collection, for errors.
    - `tag` is the stored name of the field that tells its kinds of documents apart, if it has kinds.
    """

    def __init__(self, model: type[M], times: Times, collection: str, tag: str | None = None) -> None:
        if not (isinstance(model, type) and is_model(model)) or is_root_model(model):
            raise InvalidRequest(
                f"a model must be a pydantic model with fields, a dataclass or a Struct, not {model!r}"
            )
        if times not in get_args(Times):
            raise InvalidRequest(f'times must be "exact", "utc" or "naive", not {times!r}')
        if tag is not None and (type(tag) is not str or tag in ("", "_id") or "." in tag or tag.startswith("$")):
            raise InvalidRequest(f"tag must be the name of a top-level field other than the id, not {tag!r}")
        require_loadable(model)
        self.model, self.tag = model, tag
        self.times: Times = times
        self.read_times: Times = "utc" if times == "exact" else times  # a time that was read from text has any zone
        self.shape = Shape(model)
        self.paths: dict[str, tuple[str, Shape]] = {}  # the cache of `Translation.path`
        self.collection = collection

    def values(self, *, of_read: bool = False) -> Values:
        """Return a converter for one operation. `of_read`: it gets the values that a read has returned."""
        return Values(self.read_times if of_read else self.times)

    @cached_property
    def id(self) -> Field | None:
        """The field that is stored as `_id`: the one with that alias, or else `id`."""
        fields = fields_in(self.model)
        found = [one for one in fields if one.stored == "_id"] or [one for one in fields if one.name == "id"]
        return found[0] if found else None

    @cached_property
    def fields(self) -> list[Field]:
        """The fields of the model with their names in a document, where the id is `_id`."""
        fields, id = fields_in(self.model), self.id and self.id.name
        return [one._replace(stored="_id", other_names=()) if one.name == id else one for one in fields]

    @cached_property
    def kinds(self) -> tuple[Any, ...]:
        """The stored tags of the model's documents. A model without any reads all documents. Raises InvalidRequest."""
        if self.tag is None:
            return ()
        with self.refusing("the tag is invalid"):
            field = next((one for one in self.fields if self.tag in (one.stored, one.name)), None)
            if field is None:
                return ()
            tags = tuple(self.values().store(one, ANY, field.name) for one in field.shape.choices)
        name, is_literal = f"{self.model.__name__}.{field.name}", {kind for kind, _ in field.shape.options} == {Literal}
        if field.stored != self.tag:
            raise InvalidRequest(f"the tag {name} is stored as `{field.stored}`", advice="give `tag` a stored name")
        if field.shape.allows_none if is_literal else not field.is_required:
            advice = "make it a `Literal` without None; to read all kinds, leave the field out, or give it no default"
            raise InvalidRequest(f"the tag {name} does not say which documents are its model's", advice=advice)
        return tags if is_literal else ()

    def of_own_kind(self, filter: Document) -> Document:
        """Limit a filter with stored names to the documents that have the model's tag."""
        if self.tag is None or not self.kinds:
            return filter
        own = {self.tag: {"$in": list(self.kinds)} if self.kinds[1:] else self.kinds[0]}
        if self.tag not in filter:
            return filter | own
        return filter if filter[self.tag] in self.kinds else filter | {"$and": [*filter.get("$and", ()), own]}

    def of_exact_kind(self, filter: Document) -> Document:
        """Do what `of_own_kind` does in any collation, which can make two tags equal but does not affect a pattern."""
        query = self.of_own_kind(filter)
        tags = [Regex(rf"^{re.escape(one)}\z") if isinstance(one, str) else one for one in self.kinds]
        return query | {"$and": [*query.get("$and", ()), {self.tag: {"$in": tags}}]} if tags else query

    def declared(self, document: Document) -> Document:
        """Return a document without what the model does not declare."""
        return {"_id": document["_id"]} | declared_fields(self.values(), document, self.shape, self.fields)

    def id_filter(self, filter: object) -> Document | None:
        """Translate a filter that is only an id of the declared class. Returns None if it needs a `Translation`."""
        if type(filter) is not dict or len(filter) != 1 or self._id_name not in filter:
            return None
        assert self.id is not None
        value = filter[self._id_name]
        kind = type(value)
        if kind is not self.id.shape.only:
            return None
        if kind is UUID:
            return {"_id": Binary.from_uuid(value)}
        is_stored = (
            kind is ObjectId or (kind is int and LONG_MIN <= value <= LONG_MAX) or (kind is str and value.isascii())
        )
        return {"_id": value} if is_stored else None

    @cached_property
    def _id_name(self) -> object:
        """The name that means the id in a filter, or else a value that is no name."""
        with self.refusing("the filter is invalid"):
            return _MISSING if self.id is None or "." in self.id.stored else self.id.name

    def attempt[T](self, what: str, convert: Callable[..., T], *arguments: Any) -> T:
        """Call `convert` as within `refusing`, which takes longer."""
        try:
            return convert(*arguments)
        except ZkvError:
            raise
        except Exception as error:
            raise self._refusal(error, what, "correct it", "none") from error

    @contextmanager
    def refusing(self, what: str, advice: str = "correct it", effect: Effect = "none") -> Iterator[None]:
        """Raise CodecError for any failure of a conversion, which can run the validators of the model."""
        try:
            yield
        except ZkvError:
            raise
        except Exception as error:
            raise self._refusal(error, what, advice, effect) from error

    def _refusal(self, error: Exception, what: str, advice: str, effect: Effect) -> ZkvError:
        advice = error.advice if isinstance(error, Refused) else advice
        is_large = isinstance(error, LIMITS_OF_PYTHON) and not isinstance(error, UnicodeError)
        cause = "it is too large, or contains itself" if is_large else error
        refusal = CodecError(f"{self.collection}: {what}: {cause}", table=self.collection, advice=advice)
        return refusal.with_effect(effect)

    def validated(self, value: Any, shape: Shape, path: str) -> Any:
        """Return a value as the field at this path validates it. If that fails, the check of its write decides."""
        validate, has_dict = field_validator(self.shape.only, path), _has_dict_for_model(value, shape)
        if validate is None and has_dict and not is_pydantic(self.model) and len(shape.annotations) == 1:
            validate = partial(build, shape.annotations[0])
        with suppress(Exception):  # any error of a validator
            if validate is not None and has_dict:  # this refuses a misspelt name, which the library would ignore
                return validate(self.values().load(WrittenValues(self.times).store(value, shape, path), shape))
            return value if validate is None else validate(value)
        return value

    def document(self, model: M) -> Document:
        """Return the document of a model, without `_id` if its id is None. Raises CodecError."""
        name, values = self.model.__name__, Values(self.times)
        with self.refusing(f"this {type(model).__name__} cannot be stored", "correct the value or its annotation"):
            if type(model) is not self.model:
                advice = "convert it, or open the collection with its class; the collection's `raw` takes dicts"
                raise Refused(f"it would be read as {name}", advice)
            document = self._store(model, values)
            if changed_part(model, self.load(decode(encode(document))), name, values.adjusted):
                document |= self._built_from_dicts(model, values)
                values.require_equal(model, self.load(decode(encode(document))), name)
        if document.get("_id") is None:
            document.pop("_id", None)
        return document

    def _built_from_dicts(self, model: M, values: Values) -> Iterator[tuple[str, Any]]:
        """Store the fields in which `model_copy` has left a dict for a model. Other values may be validated already."""
        for field in self.fields:
            if _has_dict_for_model(given := getattr(model, field.name, None), field.shape):
                built = self.validated(given, field.shape, field.name)
                if not _has_dict_for_model(built, field.shape):
                    values.adjusted[id(given)] = built
                    yield field.stored, values.store(built, field.shape, field.name)

    def read(self, document: Document, effect: Effect = "none", *, is_wary: bool = True) -> M:
        """Build and validate the model of a document. Raises CodecError with this `effect`.

        `is_wary`: it refuses a default that the next read would not return. Only a caller's program could rely on one.
        """
        try:
            return self.load(document, is_wary)
        except ZkvError:
            raise
        except Exception as error:
            what = f"the document {shown(document.get('_id'))} is not a valid {self.model.__name__}"
            advice = "give new fields a default, or correct it through the collection's `raw`"
            raise self._refusal(error, what, advice, effect) from error

    def read_part(self, stored: Any, shape: Shape, effect: Effect = "none") -> Any:
        """Return the value of a single field. Raises CodecError with this `effect`."""
        with self.refusing("a stored value does not fit its field", "read it through the collection's `raw`", effect):
            loaded = self.values().load(stored, shape)
            if loaded is None or (isinstance(loaded, dict) and issubclass(shape.only, dict)):
                return loaded
            kind = shape.models[0] if len(shape.models) == len(shape.options) == 1 else shape.only
            return loaded if isinstance(loaded, shape.only) else by_either_library(kind, loaded)

    def read_id(self, stored: Any, effect: Effect = "none") -> Any:
        """Return an `_id` as the model has it."""
        return self.read_part(stored, ANY if self.id is None else self.id.shape, effect)

    def new_id(self) -> Any:
        """Generate an `_id` of the class that the model declares. Raises Refused."""
        kind = ObjectId if self.id is None else self.id.shape.only
        if kind not in _NEW_IDS:
            raise Refused(f"no id of the class {kind.__name__} can be generated", "set the id, or make it an ObjectId")
        return Values(self.times).store(_NEW_IDS[kind](), ANY, "id")

    def default(self, field: Field) -> Any:
        """Return the default of a field as an upsert stores it. Raises Refused."""
        if field.default is None:
            raise Refused(f"the default of {field.name} depends on other fields", "insert the model first")
        try:
            return decode(encode({"": Values(self.times, respells=True).store(field.default(), field.shape, "it")}))[""]
        except ZkvError, NotBrief:  # from the meter of the operation
            raise
        except Exception as error:
            advice = error.advice if isinstance(error, Refused) else "set the field"
            raise Refused(f"the default of {field.name} cannot be stored: {error}", advice) from error

    def inserted(self, model: M) -> Document:
        """Return the document of a new model. If its id is generated, the model gets it too, unless it is frozen."""
        document = self.document(model)
        if "_id" in document:
            return document
        with self.refusing("a generated id does not fit", "set the id"):
            document = {"_id": self.new_id(), **document}
            if self.id is not None:
                self._require_kept(None, document)
                with suppress(AttributeError, ValueError):
                    setattr(model, self.id.name, self.read_id(document["_id"]))
        return document

    def require_own(self, stored: Document) -> None:
        """Raise DocumentError if a `Literal` of one value shows that a document to write is not the model's."""
        if self._fixed and has_other_literal(stored, self._fixed, self.values().load):
            with suppress(CodecError):  # a validator can convert the value
                self.read(stored, is_wary=False)
                return
            what = f"the document {shown(stored['_id'])} of {self.collection} is no {self.model.__name__}"
            advice = "declare the models with `tag`, name the field in the filter, or use `raw`"
            raise DocumentError(f"{what}: a `Literal` has another value; {advice}", Code.DocumentValidationFailure)

    @cached_property
    def _fixed(self) -> list[Field]:
        return [one for one in self.fields if len(one.shape.choices) == 1]

    def check_update(self, before: Document | None, after: Document) -> None:
        """Raise DocumentError unless the result of an update is a valid model that has the changed values."""
        if self.tag is not None and before is not None and before.get(self.tag) != after.get(self.tag):
            advice = "to change a document's kind, update it through `raw`, or delete and insert it in a transaction"
            what = f"the write would change the tag `{self.tag}` in {self.collection}; {advice}"
            raise DocumentError(what, Code.DocumentValidationFailure)
        try:
            self._require_kept(before, after)
        except ZkvError, NotBrief:  # from the meter of the operation
            raise
        except Exception as error:
            what = f"the write would leave an invalid {self.model.__name__} in {self.collection}: {error}"
            raise DocumentError(what, Code.DocumentValidationFailure) from error

    def _require_kept(self, before: Document | None, after: Document) -> None:
        read, name = self._as_read(after), self.model.__name__
        if (after == read and encode(after) == encode(read)) or _is_same(after, read):  # the first test is quicker
            return
        old, new = before and self.declared(before), self.declared(after)
        if place := _not_kept(old, new, read, name):
            raise ValueError(
                f"a read would return another value for {place}; write the value that the model makes of it"
            )
        try:
            read_before = before and self._as_read(before)
        except ValueError, TypeError:  # the update repairs an invalid document
            return
        if place := _outdated(old, read_before, new, read, name):
            raise ValueError(f"the model derives {place} from a changed field, so the update must set it too")

    def _as_read(self, document: Document) -> Document:
        return {"_id": document["_id"]} | self._store(self.load(document), Values(self.read_times))

    def _store(self, model: M, values: Values) -> Document:
        document: Document = values.store(model, self.shape, self.model.__name__)
        if self.id is None or self.id.stored not in document:
            return document
        return {"_id": document.pop(self.id.stored), **document}

    def load(self, document: Document, is_wary: bool = False) -> M:
        """Do what `read` does, but raise the errors of the model's library and validators."""
        if self.kinds and document.get(self.tag or "") not in self.kinds:
            raise Refused(f"its tag `{self.tag}` is {shown(document.get(self.tag or ''))}", "use the model of its kind")
        try:
            loaded = self._loaders[is_wary](document)  # the first call also completes a model with forward references
        except Unsteady as error:
            field, may_be_supplied = error.args
            first = self.load(document)
            if may_be_supplied and not has_varying_default(first) and not changed_part(first, self.load(document)):
                return first
            advice = "run `zkv migrate` to store one; while an old release inserts documents, give it a plain default"
            raise Refused(f"it lacks {field}, whose factory can give another value at each read", advice) from None
        model: M = self._build(loaded)
        return model

    @cached_property
    def _loaders(self) -> list[Callable[[Document], Any]]:
        """The usual loader of documents, and the wary one."""
        loader, id_name = self.values().loader, "" if self.id is None else self.id.stored
        return [one.of_documents(self.model, id_name).load for one in (loader, loader.wary())]

    @cached_property
    def _build(self) -> Callable[[Any], Any]:
        return builder(self.model)


def _has_dict_for_model(value: Any, shape: Shape) -> bool:
    if isinstance(value, Mapping):
        return bool(shape.models) or any(_has_dict_for_model(one, shape.entries) for one in value.values())
    return isinstance(value, list | tuple) and any(_has_dict_for_model(one, shape.items) for one in value)


def _not_kept(before: Any, after: Any, read: Any, place: str) -> str:
    """Return the first place that an update has changed and that is read as another value, or "". All are BSON."""
    if _is_same(before, after):
        return ""
    if isinstance(after, dict) and isinstance(read, dict):
        for name in after | read:
            old = before.get(name) if isinstance(before, dict) else _MISSING
            if found := _not_kept(old, after.get(name), read.get(name), f"{place}.{name}"):
                return found
        return ""
    if isinstance(after, list) and isinstance(read, list) and len(after) == len(read):
        items = sorted(after, key=sort_key) if isinstance(read, StoredSet) else after
        earlier = dict(enumerate(before)) if isinstance(before, list) else {}
        moved = set(map(sort_key, earlier.values()))
        for at, item in enumerate(items):
            if sort_key(item) not in moved and (found := _not_kept(earlier.get(at, _MISSING), item, read[at], place)):
                return found
        return ""
    return "" if _is_same(after, read) else place


def _outdated(before: Any, read_before: Any, after: Any, read: Any, place: str) -> str:
    """Return the first place that was read as it was stored before an update, but not after it, or ""."""
    if not _not_kept(_MISSING, before, read_before, place):
        return _not_kept(_MISSING, after, read, place)
    parts = [dict(enumerate(one)) if type(one) is list else one for one in (before, read_before, after, read)]
    # The items of an array can be paired only if the update has added and removed none.
    if all(isinstance(one, dict) for one in parts) and (isinstance(after, dict) or len(before) == len(after)):
        for name in parts[2]:
            old, old_read, new, new_read = (one.get(name) for one in parts)
            if found := _outdated(old, old_read, new, new_read, f"{place}.{name}"):
                return found
    return ""


def _is_same(one: Any, other: Any) -> bool:
    return one is not _MISSING and sort_key(one) == sort_key(other)
