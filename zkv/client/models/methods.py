"""The methods of a typed collection, as generators that both clients run. They convert for `CollectionMethods`."""

from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from copy import copy
from functools import lru_cache, partial
from typing import Any, Final

from bson.binary import STANDARD
from bson.codec_options import CodecOptions, DatetimeConversion

from zkv.client.documents.blocking import Scope, TakesMigrations
from zkv.client.documents.declared_models import CollectionModels
from zkv.client.models.admission import Admission
from zkv.client.models.form import ModelForm
from zkv.client.models.index_upkeep import IndexUpkeep
from zkv.client.models.indexes import DeclaredIndexes, Indexes
from zkv.client.models.mapping import ModelMapping
from zkv.client.models.naive_expiry import NaiveExpiries
from zkv.client.models.neighbours import conflict_of, foreign_names, readers_among
from zkv.client.models.pipeline_results import ModelPipeline
from zkv.client.models.queries import Translation
from zkv.client.models.records import ModelRecords
from zkv.client.models.text_duplicates import TextDuplicates
from zkv.client.models.values import Times
from zkv.core.client.steps import Steps
from zkv.documents.bulk_writes import BulkRequest, BulkWriteResult, Outcome, Statement, Write, run_bulk
from zkv.documents.errors import Code, DocumentError
from zkv.documents.meter import each
from zkv.documents.methods import (
    CollationSpec,
    CollectionMethods,
    CursorReader,
    DeleteResult,
    InsertManyResult,
    InsertOneResult,
    SortSpec,
    Spec,
    UpdateResult,
)
from zkv.documents.python_types import PythonTypes
from zkv.documents.store.catalogue.forms import TextSearch
from zkv.documents.store.document_store import DocumentStore
from zkv.documents.store.index_builds.guard_builds import postpone_usual
from zkv.documents.store.joined_documents import join
from zkv.documents.store.layout.bson_codec import Document, decode, encode
from zkv.documents.store.layout.collection import Collection, Namespace
from zkv.documents.store.queries.cursors import Cursor
from zkv.documents.store.queries.id_cursor import IdRead
from zkv.documents.store.reading.paging import Page
from zkv.documents.store.reading.unchecked_requests import without_checks
from zkv.errors import InvalidRequest, ZkvError

TENANTS_KEPT: Final = 2_048  # for so many, a handle remembers what it has checked in their collections
_COMPLETE_KEPT: Final = 16  # the indexes of tenants differ in their multikey marks
# The store gets the arguments as if a driver had sent them.
_AS_SENT: Final = PythonTypes(CodecOptions(datetime_conversion=DatetimeConversion.DATETIME_AUTO))


class Declaration[M]:
    """What a program has declared about a collection. Its handles in all transactions share it."""

    def __init__(
        self,
        scope: Scope[Any],
        namespace: Namespace,
        model: type[M],
        indexes: Indexes,
        times: Times,
        tag: str | None = None,
        *,
        per_tenant: bool = False,
    ) -> None:
        if scope.types.has_options:
            what = "a typed collection takes no codec_options, because its model decides the types"
            raise InvalidRequest(what, advice="leave them out")
        self.namespace = namespace
        self.mapping = ModelMapping(model, times, str(namespace), tag)
        self.records = ModelRecords(self.mapping)
        self.admission = Admission(self.records, namespace)
        self.form = ModelForm(self.mapping, self._foreign_names)
        self.duplicates, self.expiries = TextDuplicates(self.form), NaiveExpiries(self.mapping)
        self.in_database = lru_cache(TENANTS_KEPT)(self._copy_for)  # returns it for the database of a tenant
        self.indexes = DeclaredIndexes(str(namespace), self.mapping, indexes)
        self.complete: list[object] = []  # recent sets of indexes that lack no usual guard index; tenants share it
        self.raw_types = PythonTypes(CodecOptions(uuid_representation=STANDARD, tz_aware=times != "naive"))
        self.beside = CollectionModels() if scope.models is None else scope.models.of(namespace, per_tenant=per_tenant)
        self.beside.add(self, repr([times, tag, *(vars(one) if type(one) is not str else one for one in indexes)]))
        if scope.buffer is not None:
            scope.client_store().take_postponed(namespace, self.form)

    def require_fit(self) -> None:
        """Raise InvalidRequest unless the declared models fit together. A call tests that, so their order is free."""
        models = self.beside.models
        if self.beside.checked is not models:
            if conflict := conflict_of([one.records for one in models]):
                raise InvalidRequest(f"the models of {self.mapping.collection} do not fit together: {conflict}")
            self.beside.readers, self.beside.checked = readers_among([one.records for one in models]), models

    def _foreign_names(self) -> set[str]:
        return foreign_names(self.records, [one.records for one in self.beside.models])

    def _copy_for(self, database: str) -> "Declaration[M]":
        own = copy(self)
        own.namespace, own.indexes = Namespace(database, self.namespace.collection), self.indexes.for_tenant()
        own.form, own.admission = own.form.for_tenant(), Admission(self.records, own.namespace)
        own.duplicates = TextDuplicates(own.form)
        return own


def require_no_options(indexes: Indexes, times: Times, tag: str | None) -> None:
    """Raise InvalidRequest if a collection without a model got the options of a typed one."""
    if tag is not None:
        raise InvalidRequest("a tag needs a model", advice="give one, or leave out `tag` to get all kinds as dicts")
    if indexes or times != "exact":
        raise InvalidRequest("indexes and times need a model", advice="give one, or use create_index and codec_options")


class TypedAttributes[A: Callable[..., Any], M](TakesMigrations[A]):
    """The base of TypedCollection and AsyncTypedCollection, with the attributes that need no request."""

    def __init__(self, scope: Scope[A], declared: Declaration[M]) -> None:
        self._scope = scope
        self._declared = declared
        self._namespace = declared.namespace

    @property
    def name(self) -> str:
        """The name of the collection, without the name of its database."""
        return self._declared.namespace.collection

    @property
    def _methods(self) -> "ModelMethods[M]":
        return ModelMethods(self._scope, self._declared)

    def _pipeline(
        self, pipeline: Sequence[Spec], into: type[Any] | None, collation: CollationSpec
    ) -> tuple[CursorReader, Callable[[Document], Any]]:
        """Return the reader of a pipeline's results, and the function that converts each."""
        typed = ModelPipeline(self._declared.mapping, pipeline, into)
        return CursorReader(partial(self._methods.aggregate, typed.stages, collation=collation)), typed.read

    def _id_read(self, filter: object) -> IdRead | None:
        declared = self._declared
        if (
            self._scope.buffer is not None
            or declared.mapping.kinds
            or not (stored := declared.mapping.id_filter(filter))
        ):
            return None
        declared.require_fit()
        read = self._scope.outer_store().id_read(declared.namespace, stored, declared.form)
        return read if read is not None and declared.admission.admits(read._collection) else None

    def _found(self, content: bytes) -> M:
        return self._declared.mapping.read(decode(content))


class ModelMethods[M]:
    """The methods of one typed collection. The clients take the signatures and docstrings from here."""

    def __init__(self, scope: Scope[Any], declared: Declaration[M]) -> None:
        declared.require_fit()
        self._scope, self._admission, self._complete = scope, declared.admission, declared.complete
        self._gated = gated = scope._replace(client_store=partial(declared.admission.of_client, scope.client_store))
        self._store = gated.store() if scope.buffer is None else declared.admission.gated(scope.store())
        if declared.indexes.has_text:
            self._store = declared.indexes.searching(self._store, declared.namespace)
        self._namespace, self._mapping, self._form = declared.namespace, declared.mapping, declared.form
        self._duplicates, self._only_reads = declared.duplicates, declared.mapping.model in declared.beside.readers
        self._expiries = declared.expiries
        self._upkeep = IndexUpkeep(
            gated, self._store, declared.namespace, declared.indexes, self._form, declared.records
        )

    def insert_one(self, document: M) -> Steps[InsertOneResult]:
        """Insert a model, and return its id. An id that is None is generated, and set unless the model is frozen."""
        result = yield from self.insert_many([document])
        return InsertOneResult(result.inserted_ids[0])

    def insert_many(self, documents: Iterable[M], *, ordered: bool = True) -> Steps[InsertManyResult]:
        """Insert models, as `Collection.insert_many` does. If one of them raises CodecError, none is inserted."""
        stored = [self._mapping.inserted(one) for one in each(list(documents))]
        ids = [self._mapping.read_id(one["_id"]) for one in each(stored)]
        yield from self._write(lambda plain: plain.insert_many(stored, ordered=ordered), inserted=len(stored))
        return InsertManyResult(ids)

    def replace_one(
        self, filter: Spec, replacement: M, *, upsert: bool = False, collation: CollationSpec = None
    ) -> Steps[UpdateResult]:
        """Replace the first document that matches; it keeps its id, and the fields that the model does not declare.

        `upsert`: insert one if none matches. DocumentError 121: the write could lose or misplace such a field.
        """
        query, stored = self._filter(filter, collation), self._replacement(replacement)
        write = Write("replace", query, stored, {"collation": collation}, upsert=upsert)
        return self._with_id((yield from self._write(lambda plain: plain.replace(write))))

    def update_one(
        self,
        filter: Spec,
        update: Spec,
        *,
        upsert: bool = False,
        array_filters: Sequence[Spec] = (),
        collation: CollationSpec = None,
    ) -> Steps[UpdateResult]:
        """Change the first document that matches. DocumentError 121: the result would be no valid model.

        `upsert`: if none matches, insert one with the model's defaults. `array_filters`: the conditions for `$[name]`.
        """
        return self._update(filter, update, array_filters, collation=collation, multi=False, upsert=upsert)

    def update_many(
        self,
        filter: Spec,
        update: Spec,
        *,
        upsert: bool = False,
        array_filters: Sequence[Spec] = (),
        collation: CollationSpec = None,
    ) -> Steps[UpdateResult]:
        """As `update_one`, for all documents that match, each on its own. After an error, earlier ones stay changed."""
        return self._update(filter, update, array_filters, collation=collation, multi=True, upsert=upsert)

    def find_one_and_update(
        self,
        filter: Spec,
        update: Spec,
        *,
        sort: SortSpec | None = None,
        upsert: bool = False,
        return_document: bool = False,
        collation: CollationSpec = None,
    ) -> Steps[M | None]:
        """As `update_one`, in the order `sort`. Returns the old model, with `return_document` the new one, or None."""
        query = self._filter(filter, collation)
        changes, _ = self._changes(update, ())
        options: Document = {"sort": self._order(sort), "upsert": upsert, "return_document": return_document}
        found = yield from self._write(
            lambda plain: plain.find_one_and_update(query, changes, collation=collation, **options)
        )
        return None if found is None else self._mapping.read(found, "unknown")

    def find_one_and_delete(
        self, filter: Spec, *, sort: SortSpec | None = None, collation: CollationSpec = None
    ) -> Steps[M | None]:
        """Delete the first document that matches, in the order `sort`. Returns its model, or None."""
        plain = yield from self._plain(deletes=True)
        query = self._filter(filter, collation)
        found = yield from plain.find_one_and_delete(query, sort=self._order(sort), collation=collation)
        return None if found is None else self._mapping.read(found, "unknown", is_wary=False)

    def delete_one(self, filter: Spec, *, collation: CollationSpec = None) -> Steps[DeleteResult]:
        """Delete the first document that matches, and return the count."""
        plain = yield from self._plain(deletes=True)
        return (yield from plain.delete_one(self._filter(filter, collation), collation=collation))

    def delete_many(self, filter: Spec, *, collation: CollationSpec = None) -> Steps[DeleteResult]:
        """Delete all documents that match, each on its own, and return the count."""
        plain = yield from self._plain(deletes=True)
        return (yield from plain.delete_many(self._filter(filter, collation), collation=collation))

    def bulk_write(self, requests: Iterable[BulkRequest], *, ordered: bool = True) -> Steps[BulkWriteResult]:
        """Run requests as `Collection.bulk_write` does, with models and by the rules of the single calls.

        If one of them raises CodecError, none has run.
        """
        prepare = partial(self._statement_of, CollectionMethods(self._store, self._namespace, _AS_SENT))
        return run_bulk(requests, prepare, partial(self._send, ordered=ordered), ordered=ordered)

    def find(
        self, filter: Spec | None, sort: SortSpec | None, hint: str | Spec | None, **options: Any
    ) -> Steps[Cursor]:
        """Begin a query, and return its cursor."""
        plain = yield from self._plain(has_hint=hint is not None)
        query = self._filter({} if filter is None else filter, options.get("collation"))
        return (yield from plain.find(query, None, self._order(sort), hint=self._hint(hint), **options))

    def page(
        self, filter: Spec | None, sort: SortSpec | None, hint: str | Spec | None, **options: Any
    ) -> Steps[Page[M]]:
        """Return one page of a query."""
        plain = yield from self._plain(has_hint=hint is not None)
        query = self._filter({} if filter is None else filter, {})  # a token needs one filter, whatever is cached
        page = yield from plain.page(query, None, sort=self._order(sort), hint=self._hint(hint), **options)
        return Page([self._mapping.read(one) for one in each(page.items)], page.next)

    def aggregate(self, stages: Sequence[Spec], **options: Any) -> Steps[Cursor]:
        """Begin a translated pipeline, and return its cursor."""
        plain = yield from self._plain()
        if self._mapping.kinds:  # a search must stay in the first stage
            has_match = bool(stages) and "$match" in stages[0]
            first = self._of_own_kind(stages[0]["$match"] if has_match else {}, options["collation"])
            stages = [{"$match": first}, *stages[has_match:]]
        return (yield from plain.aggregate(stages, **options))

    def find_one(
        self, filter: Spec | None = None, *, sort: SortSpec | None = None, collation: CollationSpec = None
    ) -> Steps[M | None]:
        """Return the model of the first document that matches, in the order `sort`, or None."""
        plain = yield from self._plain()
        query = self._filter({} if filter is None else filter, collation)
        found = yield from plain.find_one(query, sort=self._order(sort), collation=collation)
        return None if found is None else self._mapping.read(found)

    def count_documents(
        self, filter: Spec, *, skip: int = 0, limit: int = 0, collation: CollationSpec = None
    ) -> Steps[int]:
        """Return the number of documents that match, after `skip` and up to `limit`."""
        plain = yield from self._plain()
        query = self._filter(filter, collation)
        return (yield from plain.count_documents(query, skip=skip, limit=limit, collation=collation))

    def distinct(self, key: str, filter: Spec | None = None, *, collation: CollationSpec = None) -> Steps[list[Any]]:
        """Return the different values of the field `key`, or of its items, in the documents that match."""
        path, shape = self._mapping.attempt("the key is invalid", Translation(self._mapping).path, key)
        plain = yield from self._plain()
        query = self._filter({} if filter is None else filter, collation)
        values = yield from plain.distinct(path, query, collation=collation)
        return [self._mapping.read_part(one, shape.items if shape.items.options else shape) for one in each(values)]

    def ensure_indexes(self) -> Steps[None]:
        """Create the declared indexes now instead of at the first use. This is never part of a transaction."""
        return self._upkeep.ensure()

    def drop(self) -> Steps[None]:
        """Drop the collection with its documents. The next write creates the declared indexes again."""
        if self._mapping.kinds or self._only_reads:
            what = f"the drop would also delete the documents that are no {self._mapping.model.__name__}"
            raise InvalidRequest(what, advice="use `delete_many({})` for this kind, or `raw.drop()` for all")
        return CollectionMethods(self._store, self._namespace).drop()

    def _statement_of(self, plain: CollectionMethods, write: Write) -> Statement:
        """Translate a request of a bulk write."""
        if write.kind == "insert":
            stored = self._mapping.inserted(write.document)
            body = plain.statement_of(write._replace(document=stored)).body
            return Statement("insert", body, self._mapping.read_id(stored["_id"]))
        options, document = dict(write.options), None
        query = self._filter(write.filter, options.get("collation"))
        if "hint" in options:
            options["hint"] = self._hint(options["hint"])
        if "sort" in options:
            options["sort"] = self._order(options["sort"])
        if write.kind == "update":
            document, options["array_filters"] = self._changes(write.document, options.get("array_filters", ()))
        elif write.kind == "replace":
            document = self._replacement(write.document)
        return plain.statement_of(Write(write.kind, query, document, options, write.multi, write.upsert))

    def _send(self, statements: Sequence[Statement], *, ordered: bool) -> Steps[Outcome]:
        """Run statements of a bulk write as one command."""
        first = statements[0]
        if first.command == "delete":
            plain = yield from self._plain(has_hint=any("hint" in one.body for one in statements), deletes=True)
            return (yield from plain.send(statements, ordered=ordered))

        def send(target: DocumentStore, some: Sequence[Statement]) -> Steps[Outcome]:
            return self._write_to(lambda plain: plain.send(some, ordered=ordered), first.command == "insert", target)

        if self._scope.buffer is not None and self._admission.records.other_names:
            yield from self._settle_outside()
        outcome = yield from self._upkeep.write_several(statements, send, ordered=ordered)
        ids = {place: self._mapping.read_id(id, "unknown") for place, id in each(outcome.upserted.items())}
        return outcome._replace(upserted=ids)

    def _update(self, filter: Spec, update: Spec, conditions: Sequence[Spec], **options: Any) -> Steps[UpdateResult]:
        query = self._filter(filter, options["collation"])
        changes, filters = self._changes(update, conditions)
        result = yield from self._write(lambda plain: plain.update(query, changes, array_filters=filters, **options))
        return self._with_id(result)

    def _plain(self, *, has_hint: bool = False, deletes: bool = False) -> Steps[CollectionMethods]:
        """Return the methods for a read or delete."""
        if self._scope.buffer is not None and self._admission.records.other_names:
            yield from self._settle_outside()
        form, steps = self._form, self._upkeep.before_read(has_hint)
        yield from self._after_postponed(form, steps) if form.postponed else steps
        store = self._store.checking(partial(self._check, False), form, frozenset()) if deletes else None
        return CollectionMethods(store or self._store.in_form(form), self._namespace, _AS_SENT)

    def _write[T](self, write: Callable[[CollectionMethods], Steps[T]], *, inserted: int = 0) -> Steps[T]:
        """Run a write of documents. `inserted` is the number of those of an insert, which are valid models."""
        if self._scope.buffer is not None and self._admission.records.other_names:
            yield from self._settle_outside()
        return (yield from self._upkeep.write(partial(self._write_to, write, inserted > 0), inserted))

    def _write_to[T](
        self, write: Callable[[CollectionMethods], Steps[T]], is_insert: bool, target: DocumentStore
    ) -> Steps[T]:
        checked = target.checking(partial(self._check, is_insert), self._form, self._upkeep.counting_nulls)
        steps = write(CollectionMethods(checked, self._namespace, _AS_SENT))
        return self._after_guard_indexes(steps) if target is self._store else steps  # else it creates them

    def _check(
        self, is_insert: bool, collection: Collection, before: Document | None, after: Document | None
    ) -> list[TextSearch]:
        if self._only_reads:
            what = f"{self._mapping.model.__name__} can only read {self._namespace}, as it has a field of its own"
            raise DocumentError(
                f"{what}; write through the larger model, or add the field there", Code.IllegalOperation
            )
        if before is not None:
            self._mapping.require_own(before)
        if after is None:
            return []
        self._upkeep.check(collection, before, after)
        self._expiries.check(collection, before, after)
        if not is_insert:
            self._mapping.check_update(before, after)
        return self._duplicates.searches(collection, before, after)

    def _after_guard_indexes[T](self, steps: Steps[T]) -> Steps[T]:
        form, collection = self._form, self._scope.client_store().cached(self._namespace)
        if collection is not None and collection is not form.guarded:
            form.guarded = collection
            if (indexes := (collection.indexes, collection.placement)) not in self._complete:
                postpone_usual(form, collection)
                if not form.postponed and not form.unbuildable:
                    self._complete[:] = [indexes, *self._complete[: _COMPLETE_KEPT - 1]]
        return self._after_postponed(form, steps) if form.postponed else steps

    def _after_postponed[T](self, form: ModelForm[M], steps: Steps[T]) -> Steps[T]:
        """Build the postponed guard indexes, unless that would make the caller's transaction fail. Run the steps."""
        buffer, store = self._scope.buffer, self._scope.outer_store()
        if buffer is None:
            yield from store.build_postponed(self._namespace, form)
        elif not any(join(buffer, store).depends_on(id) for id, _ in list(form.postponed)):
            yield from without_checks(store.build_postponed(self._namespace, form))
            self._store.forget(self._namespace)
        return (yield from steps)

    def _settle_outside(self) -> Steps[None]:
        """Record the model's names before a transaction reads the collection, which would otherwise conflict."""
        store = self._gated.outer_store()
        if (cached := store.cached(self._namespace)) is None or not self._admission.admits(cached):
            with suppress(ZkvError):  # the call itself meets the error, unless its transaction creates the tenant
                yield from without_checks(store.current(self._namespace))
                self._store.forget(self._namespace)

    def _replacement(self, model: Any) -> Document:
        """Return the document of a model. pydantic still counts a deleted extra as set, so this call can remove it."""
        extras, document = getattr(model, "model_extra", None), self._mapping.document(model)
        if extras is not None and (deleted := model.model_fields_set - {*extras, *type(model).model_fields}):
            self._form = copy(self._form)
            self._form.deleted = self._form.deleted | {encode(document): deleted}
        return document

    def _with_id(self, result: UpdateResult) -> UpdateResult:
        if result.upserted_id is None:
            return result
        return result._replace(upserted_id=self._mapping.read_id(result.upserted_id, "unknown"))

    def _filter(self, filter: Spec, collation: CollationSpec) -> Document:
        mapping = self._mapping
        query = mapping.id_filter(filter) or mapping.attempt(
            "the filter is invalid", Translation(mapping).filter, filter
        )
        return query if mapping.tag is None else self._of_own_kind(query, collation)

    def _of_own_kind(self, query: Document, collation: CollationSpec) -> Document:
        mapping, known = self._mapping, self._store.cached(self._namespace)
        is_plain = collation is None and known is not None and known.collation is None
        return mapping.of_own_kind(query) if is_plain else mapping.of_exact_kind(query)

    def _order(self, sort: SortSpec | None) -> dict[str, int]:
        if sort is None:
            return {}
        return self._mapping.attempt("the order is invalid", Translation(self._mapping).order, sort)

    def _hint(self, hint: str | Spec | None) -> str | Spec | None:
        return hint if hint is None or isinstance(hint, str) else self._order(hint)

    def _changes(self, update: Spec, conditions: Sequence[Spec]) -> tuple[Document, Any]:
        """Translate an update and the conditions for its `$[name]`."""
        translation, what = Translation(self._mapping), "the update is invalid"
        changes = self._mapping.attempt(what, translation.update, update)
        return changes, self._mapping.attempt(what, translation.array_filters, conditions)
