"""Shows stored documents to the filters, sorts and updates of a typed collection as its model reads them.

Nearly all documents are in the model's form, and pass unchanged. Any other is read into a model, whose values then
stand for the stored ones. A document that is no valid model matches as it is stored.
"""

import logging
from collections.abc import Callable, Container, Iterable, Mapping, Sequence
from contextlib import suppress
from copy import copy
from datetime import date, datetime
from functools import cached_property, lru_cache, partial, wraps
from typing import Any, Final, NamedTuple, cast

from bson import Binary, Decimal128, Int64, ObjectId

from zkv.client.models.conversion import Conversion, ReadChanges
from zkv.client.models.deviations import TextField, deviations, selector, text_field, values_of_factories, varying_part
from zkv.client.models.factories import made_by, varies
from zkv.client.models.form_checks import FieldChecks, stored_types
from zkv.client.models.kinds import fixed_texts
from zkv.client.models.mapping import ModelMapping
from zkv.client.models.shapes import Field, Refused, Shape, converts_objects, fields_in, has_hooks
from zkv.client.models.spellings import IN_ANY_DOCUMENT, may_begin, parse_text
from zkv.client.models.stored_tests import (
    LOGICAL,
    OF_STORED,
    both_versions,
    conditions_in,
    has_any,
    shown_paths,
    split,
    stored_paths,
    tested_for_none,
    with_stored,
    without_ranges,
    without_tests_for_none,
)
from zkv.client.models.undeclared import MOVED, OTHER_KIND, RESIZED, SAVED, Merge
from zkv.client.models.values import ShownValues, Values
from zkv.documents.environment import Environment
from zkv.documents.errors import Code, DocumentError
from zkv.documents.meter import CURRENT
from zkv.documents.query import Filter
from zkv.documents.query.used_paths import Paths, filter_paths
from zkv.documents.store.caches.known_declarations import WantedGuard
from zkv.documents.store.catalogue.forms import Cause, Deviation
from zkv.documents.store.layout.bson_codec import Document, decode, encode
from zkv.documents.store.layout.collection import Collection, TextReader
from zkv.documents.updates.update import Targets, Update
from zkv.documents.values.order import NUMBER
from zkv.errors import CodecError

_Spec = Mapping[str, Any]
_log: Final = logging.getLogger("zkv.models")
_CACHED: Final = 256  # sets of paths; the keys of a dict can make any number of them
_NOT_OF_OLD_VALUE: Final = ("$set", "$setOnInsert", "$unset", "$rename", "$currentDate")
_NOT_PATHS: Final = LOGICAL | {"$expr", "$text", "$comment"}


def _of_model[T](compute: "Callable[[ModelForm[Any]], T]") -> "cached_property[T]":
    """A cached property that depends only on the model. The copies of `ModelForm.for_tenant` share its value."""

    @wraps(compute)
    def shared(form: "ModelForm[Any]") -> T:
        return compute(form) if form._original is None else cast(T, getattr(form._original, compute.__name__))

    return cached_property(shared)


class ModelForm[M]:
    """The `Form` of a model. It replaces no document that has one of the `foreign_names`."""

    def __init__(self, mapping: ModelMapping[M], foreign_names: Callable[[], set[str]] = set) -> None:
        self.mapping, self.foreign_names = mapping, foreign_names
        self.identity: object = mapping.model, mapping.times, mapping.tag
        self.deleted: dict[bytes, set[str]] = {}  # the extras that a replacement of this call removes, by its BSON
        self._original: ModelForm[M] | None = None
        self.values_of_factories: Callable[[str], Sequence[Any] | None] = lru_cache(_CACHED)(
            partial(values_of_factories, mapping)
        )
        self.deviations: Callable[[str], Sequence[Deviation]] = lru_cache(_CACHED)(partial(deviations, mapping))
        self.lens: Callable[[Paths, bool], ModelLens] = lru_cache(_CACHED)(partial(ModelLens, self))
        self.text_field: Callable[[str], TextField | None] = lru_cache(_CACHED)(partial(text_field, mapping))
        self.postponed: dict[tuple[bytes, str], WantedGuard] = {}
        self.unbuildable: set[tuple[bytes, str]] = set()
        self.guarded: Collection | None = None  # a write has listed the usual guard indexes of this state
        self._selector = lru_cache(_CACHED)(partial(selector, mapping))

    def for_tenant(self) -> "ModelForm[M]":
        """Return a form that shares what follows from the model, and has learned nothing about a collection."""
        form = copy(self)
        form._original, form.postponed, form.unbuildable, form.guarded = self, {}, set(), None
        return form

    def selector(self, deviation: Deviation) -> bytes:
        """Return the encoded filter for the stored documents with this deviation."""
        return self._selector(deviation.path, self.deviations(deviation.path).index(deviation))

    def report_lack(self) -> None:
        """Log that a query has run without a guard index."""
        advice = "run `zkv migrate` to build it"
        _log.warning("a query of %s is slower, because it lacks a hidden index; %s", self.mapping.collection, advice)

    def migrated(self, document: Document, kept: ReadChanges | None = None) -> Document:
        """Return a document in the model's form, with its `_id` and its undeclared fields. See `Conversion`.

        Returns the same object if nothing changes. Raises CodecError if it is no valid model, or if the result would
        not be read as the same one.
        """
        model = self.mapping.read(document, is_wary=False)
        conversion = Conversion(self.mapping, {} if kept is None else kept)
        with self.mapping.refusing("a document cannot be stored in its model's form"):
            return conversion.document(document, model, self.lens(None, False).failing(document))

    def filter(self, spec: Mapping[str, Any], compile: Callable[[Mapping[str, Any]], Filter]) -> Filter:
        """Compile a filter that tests what the model reads. Only `$exists` and `$type` test what is stored."""
        usual = compile(spec)
        if _NOT_PATHS.isdisjoint(spec):
            lens = self.lens(frozenset(spec), True)
        else:  # only an expression can tell None from a missing field
            lens = self.lens(filter_paths(spec), not has_any(spec, frozenset(("$expr",))))
        test = _FormFilter(usual, lens, spec, compile)
        return Filter(test.matches, test.position, usual.places, usual.tests_types, test.for_page)

    def update(self, compiled: Update, spec: Mapping[str, Any], array_filters: Any) -> Update:
        """Return an update that changes what the model reads, and keeps the rest of the document."""
        if compiled.is_replacement:
            lens, deleted = self.lens(self._nested_names, False), self.deleted and self.deleted.get(encode(spec))
            return _FormUpdate(self, compiled, lens, {}, is_replacement=True, deleted=deleted or ())
        names = frozenset([path.partition(".")[0] for changes in spec.values() for path in changes])
        if "$rename" in spec:
            names |= {path.partition(".")[0] for path in spec["$rename"].values()}
        return _FormUpdate(self, compiled, self.lens(names, False), spec, array_filters)

    def other_ids(self, id: Any) -> Sequence[str]:
        """Return the usual texts that the model reads as this `_id`."""
        if not self.reads_text_ids:
            return ()
        if type(id) is Binary:
            text = id.hex()
            usual = f"{text[:8]}-{text[8:12]}-{text[12:16]}-{text[16:20]}-{text[20:]}"
            return (usual, text, usual.upper()) if usual.islower() else (usual, text)
        if type(id) is datetime:
            value = self.mapping.read_id(id)
            return (value.isoformat(),) if isinstance(value, date) else ()
        return (str(id),) if type(id) in (int, Int64, Decimal128, ObjectId) else ()

    def text_readers(self, collection: Collection) -> list[TextReader]:
        """Describe how the model reads text as another type, in `_id` and in the fields of unique indexes."""
        unique = [path for index in collection.indexes if index.is_unique for path, _ in index.fields]
        fields = {path: field for path in ("_id", *unique) if (field := self.text_field(path))}
        tags = fixed_texts(self.mapping.model, self.mapping.fields)
        return [TextReader(path, field.shape.only.__name__, (), tags) for path, field in fields.items()]

    def may_store_text(self, path: str) -> bool:
        """Whether the model can store a text at this path. Within a list or an object, it can."""
        shapes = [one.shape for one in self.mapping.fields if one.stored == path.partition(".")[0]]
        kinds = {kind for shape in shapes for kind in stored_types(shape, self.mapping.values()) or {str}}
        return not kinds.isdisjoint((str, list, dict))

    def id_may_begin(self, id: Any, text: bytes) -> bool:
        """Whether a text that the model reads as this `_id` can begin so."""
        field = self.text_field("_id")
        return field is None or may_begin(field.kind, id, text)

    def shown_id(self, document: Document, readers: Iterable[TextReader] = ()) -> Any:
        """Return the `_id` of a document, or the value that it stands for if it is a text.

        A document that is no valid model can be one of another model. So only a UUID or date counts there, and only
        if the collection has recorded one of the `readers` for `_id`.
        """
        with suppress(DocumentError):  # a value that cannot be stored equals no stored one
            document = self.lens(frozenset(["_id"]), True).shown(document)
        id, field = document["_id"], self.text_field("_id")
        is_recorded = any(one.path == "_id" for one in readers)
        if isinstance(id, str) and is_recorded and field and field.shape.only in IN_ANY_DOCUMENT:
            return parse_text(self.mapping.model, field.shape.only, id)
        return id

    def stored_fields(
        self, model: Any, fields: Sequence[Field], document: Document, compared: Container[str] = ()
    ) -> Document:
        """Return these fields of a document's model as BSON: see `ShownValues`. Raises Refused."""
        name, times = type(model).__name__, self.mapping.read_times
        try:
            stored = Values(times).store_fields(model, fields, name)
        except Refused:
            stored = ShownValues(times, compared).store_fields(model, fields, name)
            if any(one.stored not in stored and one.stored in document for one in fields):
                raise
        return decode(encode(stored))

    def defaults(self, fields: Sequence[Field]) -> Document:
        """Return the steady defaults of these fields as BSON, apart from None and those that need a serializer."""
        values, found = Values(self.mapping.times), {}
        for field in fields:
            with suppress(Refused, CodecError):
                if field.default is None or varies(field):
                    continue
                if (default := self.mapping.attempt("a default factory has failed", field.default)) is not None:
                    found[field.stored] = values.store(default, field.shape, field.name)
        return decode(encode(found)) if found else found

    def merged(
        self, stored: Document, shown: Document, new: Document, written: Any, deleted: Iterable[str]
    ) -> Document:
        """Return the document to store after a write has made `new` of `shown`. Raises Refused."""
        mapping = self.mapping
        merge = Merge(mapping.values(of_read=True))
        extras = stored.keys() - deleted if written is SAVED else ()  # a replacement may not have read them
        merged = merge.fields((stored, shown, new), mapping.model, mapping.fields, written, mapping.load, extras=extras)
        return {"_id": None} | merged | {"_id": stored["_id"]}

    @_of_model
    def names(self) -> frozenset[str]:
        """The top-level names of a document in the model's form."""
        return frozenset(["_id", *(one.stored for one in self.mapping.fields)])

    @_of_model
    def reads_undeclared(self) -> bool:
        """Whether a validator gets the fields that the model does not declare."""
        return converts_objects(self.mapping.model)

    @_of_model
    def _nested_names(self) -> frozenset[str]:
        """The names of the fields within which a replacement has something to keep."""
        fields = self.mapping.fields
        nested = [
            one.stored for one in fields if one.shape.models + one.shape.items.options + one.shape.entries.options
        ]
        return frozenset(["_id", *nested])

    @_of_model
    def reads_text_ids(self) -> bool:
        """Whether the model reads a text in `_id` as a value of another type."""
        return self.text_field("_id") is not None

    @_of_model
    def ids_need_plan(self) -> bool:
        """Whether the model can read a text in `_id` as another text, or a number as a value of another type."""
        found = self.deviations("_id")
        return any(one.cause is Cause.SPELLING or (one.cause is Cause.TYPE and NUMBER in one.values) for one in found)


class ModelLens(FieldChecks):
    """The `Lens` of a model for some paths, where None stands for all."""

    def __init__(self, form: ModelForm[Any], paths: Paths, null_may_lack: bool) -> None:
        mapping, self._form = form.mapping, form
        parts = [[name] for name in form.names] if paths is None else [path.split(".") for path in paths]
        super().__init__(mapping.values(), mapping.model, mapping.fields, parts, null_may_lack=null_may_lack)
        self._varying = [one for one, _ in self.checks if varies(one)]
        self._steps = frozenset() if paths is None else _steps_of(paths)
        constants = [one for one, _ in self.checks if one.is_constant and not one.has_derived_default]
        self._constants = frozenset(() if has_hooks(mapping.model) else [one.stored for one in constants])

    def shown(self, document: Any, *, is_read: bool = False, compared: Container[str] | None = None) -> Any:
        """Return the document with the values that the model reads at the paths. See `Lens.shown`.

        A field stays missing if its factory can vary, or if BSON lacks its default and its name is not `compared`.
        """
        if not (failing := self.failing(document)):
            return document
        meter = CURRENT.get()
        meter.has_asked_model = True
        fields = [one for one in failing if not self._varies(one, document)]
        model = self._form.mapping.read(document, is_wary=fields != failing) if is_read else None
        read = self._read(document, fields, self._steps if compared is None else compared, model) if fields else None
        if read is None or any(one.stored in document or one.stored not in self._constants for one in failing):
            meter.has_model_values = True
        return document | read if read else document

    def open_to_backfill(self, document: Document, shown: Document, names: Container[str]) -> frozenset[str]:
        """Select the missing fields with a factory that a test for None also finds.

        These fields cannot be None, or get an id or a time, so the test can mean no more than a backfill.
        """
        named = [one for one in self._form.mapping.fields if one.stored in names and one.stored not in document]
        found = [one for one in named if self._is_from_factory(one, document) or shown.get(one.stored) in ([], {})]
        return frozenset(
            one.stored
            for one in found
            if made_by(one)
            or not (one.shape.allows_none or (shown.get(one.stored) == [] and one.shape.items.allows_none))
        )

    def doubts(self, document: Document, apart_from: Container[str]) -> Document:
        """Return what factories that can vary now give the missing fields at the paths."""
        fields = [one for one in self._varying if one.stored not in apart_from and self._varies(one, document)]
        return (fields and self._read(document, fields)) or {}

    def without_nested_doubts(self, document: Document, shown: Document, paths: Iterable[str]) -> dict[str, Document]:
        """For each path at which a nested factory that can vary has filled `shown`, return it without that value."""
        mapping, found = self._form.mapping, dict[str, Document]()
        for path in paths:
            if names := varying_part(mapping, path):
                lacking = with_stored(mapping.values(of_read=True), document, shown, mapping.shape, names, keeps=True)
                found |= {} if lacking == shown else {path: lacking}
        with suppress(CodecError):
            if found:
                mapping.read(document)
                return {}  # a validator has supplied the values
        return found

    def shown_to_write(self, document: Document) -> Document:
        """Return what an update works on. It has no undeclared fields, and can repair an invalid document."""
        mapping, fields = self._form.mapping, self.failing(document)
        declared = mapping.declared(document)
        try:
            read = self._read(document, fields)
        except DocumentError:  # the check of the write refuses it, unless it replaces that value
            read = None
        if read is None:
            read = self._form.defaults([one for one in fields if one.stored not in declared])
        return declared | read

    def both_versions(self, document: Mapping[str, Any], shown: Document) -> Document:
        """Return what a filter from `split` tests."""
        return both_versions(self._form.mapping.values(of_read=True), document, shown, self._form.mapping.shape)

    def _varies(self, field: Field, document: Document) -> bool:
        """Whether a factory supplies the field, and gives another value at each read."""
        return varies(field) and self._is_from_factory(field, document)

    def _is_from_factory(self, field: Field, document: Document) -> bool:
        if not (field.has_factory or varies(field)) or field.stored in document:
            return False
        if self._form.reads_undeclared:
            with suppress(CodecError):
                return field.name not in getattr(
                    self._form.mapping.read(document, is_wary=False), "model_fields_set", ()
                )
        return True

    def _read(
        self, document: Document, fields: Sequence[Field], compared: Container[str] = (), model: Any = None
    ) -> Document | None:
        try:
            model = self._form.mapping.read(document, is_wary=False) if model is None else model
        except CodecError:
            return None
        try:
            return self._form.stored_fields(model, fields, document, compared)
        except Refused as error:
            what = f"a document has a value that {type(model).__name__} reads, but cannot compare or store: {error}"
            raise DocumentError(
                f"{what}; correct it in a migration, and run `zkv migrate`", Code.TypeMismatch
            ) from None


class _FormFilter:
    """Tests a document by the `usual` filter if it is in the model's form."""

    def __init__(self, usual: Filter, lens: ModelLens, spec: _Spec, compile: Callable[[_Spec], Filter]) -> None:
        self._usual, self._lens, self._spec, self._compile = usual, lens, spec, compile

    @cached_property
    def _tested_for_none(self) -> set[str]:
        return set(tested_for_none(self._spec))

    @cached_property
    def _nested_paths(self) -> set[str]:
        named = {".".join(path) for path, _ in conditions_in(dict(self._spec), [])}
        return {path for path in (*named, *(filter_paths(self._spec) or ())) if "." in path}

    @cached_property
    def _tests_stored(self) -> bool:
        return has_any(self._spec, OF_STORED)

    @cached_property
    def _compared(self) -> Container[str] | None:
        return _steps_of(shown_paths(self._spec)) if self._tests_stored else None

    @cached_property
    def _variants(self) -> dict[tuple[frozenset[str], frozenset[str]], Filter]:
        return {} if self._tests_stored else {(frozenset(), frozenset()): self._usual}

    def _variant(self, as_none: frozenset[str], in_ranges: frozenset[str] = frozenset()) -> Filter:
        """Return the filter for a document in which some fields pass each test for None, and others each range."""
        if (as_none, in_ranges) not in self._variants:
            spec = without_ranges(without_tests_for_none(self._spec, as_none), in_ranges)
            self._variants[as_none, in_ranges] = self._compile(split(spec) if self._tests_stored else spec)
        return self._variants[as_none, in_ranges]

    def matches(self, document: Mapping[str, Any]) -> bool:
        if self._lens.passes((document,)):
            return self._usual.matches(document)
        filter, seen = self._in_form(document)
        return filter.matches(seen)

    def position(self, document: Mapping[str, Any]) -> int | None:
        if self._lens.passes((document,)):
            return self._usual.position(document)
        filter, seen = self._in_form(document)
        return filter.position(seen)

    def _in_form(self, document: Any) -> tuple[Filter, Document]:
        """Prepare the test of a document that is not stored as the model would write it.

        Return the filter to use, and the document to give it: the one that the model reads, with the stored one
        attached if an operator tests stored values.
        """
        lens, names = self._lens, frozenset[str]()
        shown = lens.shown(document, compared=self._compared)
        if self._tested_for_none:
            names = lens.open_to_backfill(document, shown, self._tested_for_none)
        filter, seen = self._variant(names), self._seen(document, shown)
        doubts = lens.doubts(document, names)
        nested = lens.without_nested_doubts(document, shown, self._nested_paths)
        if not (paths := frozenset((*doubts, *nested))):
            return filter, seen
        made, lacking = self._seen(document, shown | doubts), [self._seen(document, one) for one in nested.values()]
        if len({self._variant(names, paths).matches(made), *map(filter.matches, (seen, made, *lacking))}) > 1:
            what = f"the filter depends on `{min(paths)}`, which a document lacks, and whose default factory can vary"
            raise DocumentError(
                f"{what}; run `zkv migrate` to store a value, or give it a plain default", Code.IllegalOperation
            )
        return filter, seen

    def _seen(self, document: Document, shown: Document) -> Document:
        return self._lens.both_versions(document, shown) if self._tests_stored else shown

    def for_page(self, documents: Sequence[Mapping[str, Any]]) -> Callable[[Mapping[str, Any]], bool] | None:
        return self._usual.matches if self._lens.passes(documents) else None


class _FormUpdate(NamedTuple):
    """Applies the `usual` update to the document as the model reads it. `spec` has its operators."""

    form: ModelForm[Any]
    usual: Update
    lens: ModelLens
    spec: Mapping[str, Any]
    array_filters: Any = None
    is_replacement: bool = False
    deleted: Iterable[str] = ()  # the extras that the replacement removes

    def apply(
        self, document: Document, environment: Environment, *, position: int | None = None, is_insert: bool = False
    ) -> Document:
        mapping = self.form.mapping
        try:
            if is_insert:
                return self._inserted(document, environment)
            if self._is_usual(document):
                return self.usual.apply(document, environment, position=position)
            shown = self.lens.shown_to_write(document)
            if self.is_replacement and (names := sorted(self.form.foreign_names().intersection(document))):
                raise Refused(f"it is no {mapping.model.__name__}, because it has `{names[0]}`", OTHER_KIND)
            for path in stored_paths(self.spec, self.array_filters):
                shown = with_stored(mapping.values(of_read=True), document, shown, mapping.shape, path)
            operators = self._operators(shown)
            for _, path in operators:
                _keep_missing(document, shown, path)
            new = self.usual.apply(shown, environment, position=position)
            targets = self.usual.targets(shown, position)
            written = SAVED if targets is None else _written(targets.tree, operators) or {}
            return self.form.merged(document, shown, new, written, self.deleted)
        except Refused as error:
            what = f"the write cannot {'insert' if is_insert else 'keep'} the document: {error}; {error.advice}"
            raise DocumentError(what, Code.DocumentValidationFailure) from None

    def targets(self, document: Document, position: int | None) -> Targets | None:
        return self.usual.targets(document, position) if self._is_usual(document) else None

    def _inserted(self, given: Document, environment: Environment) -> Document:
        """Make the document of an upsert. The operators build on the defaults, apart from `$min` and `$max`."""
        mapping, start, operators = self.form.mapping, given, self._operators(given)
        if "_id" in given and given["_id"] is None:
            raise Refused("the upsert would store None as its id", "filter by another field, or use `insert_one`")
        for operator, path in operators:
            is_given = operator in _NOT_OF_OLD_VALUE or _has_path(given, path)
            first = self.spec[operator][".".join(path)] if operator in ("$min", "$max") and not is_given else None
            start = _with_default(mapping, start, mapping.shape, path[:-1] if is_given else path, first)
        new = self.usual.apply(start, environment, is_insert=True)
        paths = [path[:1] if path[0] in given else path for _, path in operators]  # a filter can need an exact object
        new = _completed(mapping, new, mapping.shape, paths, mapping.fields)
        id = new.pop("_id", None)
        if id is None and mapping.id is not None and mapping.id.shape.allows_none:
            id = mapping.new_id()
        return new if id is None else {"_id": id, **new}

    def _is_usual(self, document: Document) -> bool:
        if (self.is_replacement or self.form.reads_undeclared) and not self.form.names.issuperset(document):
            return False
        return self.lens.passes((document,))

    def _operators(self, shown: Document) -> list[tuple[str, list[str]]]:
        """List each operator with a path that it writes. A `$rename` writes two, or none if its source is missing."""
        found = [(name, path) for name, changes in self.spec.items() if name != "$rename" for path in changes]
        for source, target in self.spec.get("$rename", {}).items():
            if _has_path(shown, source.split(".")):
                found += [("$unset", source), ("$rename", target)]
        return [(name, path.split(".")) for name, path in found]


def _steps_of(paths: Iterable[str]) -> frozenset[str]:
    return frozenset(name for path in paths for name in path.split("."))


def _with_default(mapping: ModelMapping[Any], stored: Any, shape: Shape, path: Sequence[str], first: Any) -> Any:
    """Give each missing field on a path its default. Unless `first` is None, the last one gets that value instead."""
    if not path or not isinstance(stored, dict):
        return stored if path or first is None else first
    name, value = path[0], stored.get(path[0])
    fields = [one for kind in shape.models for one in fields_in(kind) if one.stored == name]
    if name not in stored and len(fields) == 1 and not fields[0].is_required and (path[1:] or first is None):
        value = mapping.default(fields[0])
    inner = fields[0].shape if fields else shape.entries
    new = _with_default(mapping, {} if value is None and path[1:] else value, inner, path[1:], first)
    return stored if value is None and new in (None, {}) else stored | {name: new}


def _completed(
    mapping: ModelMapping[Any], new: Any, shape: Shape, paths: list[list[str]], fields: Sequence[Field]
) -> Document:
    """Add the defaults of the fields that no path names, also in each nested model that the operators have begun."""
    named = {*new, *(path[0] for path in paths)}
    done: Document = new | {
        one.stored: mapping.default(one) for one in fields if one.default and one.stored not in named
    }
    for name in {path[0] for path in paths if path[1:] and isinstance(new.get(path[0]), dict)}:
        inner = next((one.shape for one in fields if one.stored == name), shape.entries)
        own = fields_in(inner.models[0]) if len(inner.models) == len(inner.options) == 1 else []
        done[name] = _completed(
            mapping, new[name], inner, [one[1:] for one in paths if one[1:] and one[0] == name], own
        )
    return done


def _has_path(value: Any, path: Sequence[str]) -> bool:
    return not path or (isinstance(value, dict) and path[0] in value and _has_path(value[path[0]], path[1:]))


def _written(tree: Any, operators: list[tuple[str, list[str]]]) -> Any:
    """Say what an update has done at each of its targets. `operators` has the rests of the paths that lead there."""
    if all(operator == "$setOnInsert" for operator, _ in operators):
        return None
    if ("$rename", []) in operators:
        return MOVED
    if not isinstance(tree, dict):
        return SAVED if ("$set", []) in operators else RESIZED
    written = {}
    for name, part in tree.items():
        inner = [(operator, path[1:]) for operator, path in operators if path and (path[0] == name or "$" in path[0])]
        written[name] = _written(part, inner)
    return written


def _keep_missing(stored: Any, shown: Any, path: Sequence[str]) -> None:
    """Remove from `shown` a default of None on this path. Most operators accept a missing field, but not None."""
    if path and isinstance(stored, list) and isinstance(shown, list):
        for pair in zip(stored, shown, strict=False):
            _keep_missing(*pair, path[1:])
    elif path and isinstance(stored, dict) and isinstance(shown, dict):
        if path[0] in stored:
            _keep_missing(stored[path[0]], shown.get(path[0]), path[1:])
        elif shown.get(path[0]) is None:
            shown.pop(path[0], None)
