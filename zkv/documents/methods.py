"""The methods of a collection, with pymongo's names, as generators that yield requests to zkv.

The synchronous and the asyncio client run the same generators.
"""

from collections.abc import Iterable, Mapping, MutableMapping, Sequence
from contextlib import suppress
from typing import Any, NamedTuple, Self

from zkv.documents.errors import FAILURES, Code, DocumentError, DocumentTooLarge, after_writes
from zkv.documents.store.bson_codec import Document, decode
from zkv.documents.store.collection import Namespace
from zkv.documents.store.document_store import DocumentStore
from zkv.documents.store.reading.cursors import Cursor
from zkv.documents.store.requests import Steps
from zkv.errors import Effect, ZkvError

_INSERT_MAX = 1_000  # documents in one command
Spec = Mapping[str, Any]
SortSpec = str | Sequence[tuple[str, int]] | Mapping[str, int]


class InsertOneResult(NamedTuple):
    """The `_id` of the new document."""

    inserted_id: Any


class InsertManyResult(NamedTuple):
    """The `_id`s of the new documents, in their order."""

    inserted_ids: list[Any]


class UpdateResult(NamedTuple):
    """How many documents matched and changed. `upserted_id`: the `_id` of a document that was inserted instead."""

    matched_count: int
    modified_count: int
    upserted_id: Any = None


class DeleteResult(NamedTuple):
    """How many documents were deleted."""

    deleted_count: int


class CollectionMethods:
    """The methods of one collection."""

    def __init__(self, store: DocumentStore, namespace: Namespace) -> None:
        self._store = store
        self._namespace = namespace

    def insert_one(self, document: Spec) -> Steps[InsertOneResult]:
        """Insert a document."""
        ids = yield from self.insert_many([document], ordered=True)
        return InsertOneResult(ids.inserted_ids[0])

    def insert_many(self, documents: Iterable[Spec], *, ordered: bool) -> Steps[InsertManyResult]:
        """Insert documents. Raises DocumentError for the first that is refused; the others of its call are inserted."""
        given = list(documents)
        for document in given:
            _require_fields("document", document)
            if "_id" not in document and isinstance(document, MutableMapping):
                document["_id"] = self._store.new_id()  # as pymongo does
        for start in range(0, len(given), _INSERT_MAX):
            some = given[start : start + _INSERT_MAX]
            try:
                _raise_write_error((yield from self._store.insert(self._namespace, some, ordered=ordered)))
            except FAILURES as error:
                after_writes(error, start > 0)
                raise
        return InsertManyResult([document["_id"] for document in given])

    def update(
        self, filter: Spec, update: Spec | Sequence[Spec], *, multi: bool, upsert: bool, array_filters: Sequence[Spec]
    ) -> Steps[UpdateResult]:
        """Change the first document that matches, or all."""
        _require_fields("filter", filter)
        if isinstance(update, str) or not isinstance(update, Sequence):
            _require_fields("update", update)
        if isinstance(update, Mapping) and not next(iter(update), "").startswith("$"):
            raise DocumentError("update only works with $ operators: use replace_one", Code.FailedToParse)
        statement = {"q": filter, "u": update, "multi": multi, "upsert": upsert, "arrayFilters": array_filters}
        return (yield from self._update(statement))

    def replace_one(self, filter: Spec, replacement: Spec, *, upsert: bool) -> Steps[UpdateResult]:
        """Replace the first document that matches."""
        _require_fields("filter", filter)
        _require_fields("replacement", replacement)
        if next(iter(replacement), "").startswith("$"):
            raise DocumentError("replacement can not include $ operators: use update_one", Code.FailedToParse)
        return (yield from self._update({"q": filter, "u": replacement, "upsert": upsert}))

    def delete(self, filter: Spec, *, limit: int) -> Steps[DeleteResult]:
        """Delete the first document that matches, or with `limit` 0 all."""
        _require_fields("filter", filter)
        answer = yield from self._store.delete(self._namespace, [{"q": filter, "limit": limit}])
        _raise_write_error(answer)
        return DeleteResult(answer["n"])

    def find_one_and_change(self, filter: Spec, sort: SortSpec | None, **command: Any) -> Steps[Document | None]:
        """Change or delete the first document that matches, and return it."""
        _require_fields("filter", filter)
        command = {"query": filter, "sort": sort_fields(sort), **command}
        found: Document | None = (yield from self._store.find_and_modify(self._namespace, command))["value"]
        return found

    def find(
        self, filter: Spec | None, projection: Any, sort: SortSpec | None, *, limit: int = 0, **options: Any
    ) -> Steps[Cursor]:
        """Begin a query. As with pymongo, a `limit` below 0 is the same as one above."""
        _require_fields("filter", filter or {})
        _require_count("skip", options.get("skip", 0))
        _require_count("limit", -limit if isinstance(limit, int) and limit < 0 else limit)
        fields = dict.fromkeys(projection, 1) if isinstance(projection, list | tuple | set) else projection
        order = sort_fields(sort)
        query: dict[str, Any] = {
            "filter": filter or {},
            "projection": fields or {},
            "sort": order,
            "limit": abs(limit),
            **options,
        }
        return (yield from self._store.find(self._namespace, **query))

    def find_one(self, filter: Spec | None, projection: Any, sort: SortSpec | None) -> Steps[Document | None]:
        """The first document that matches, or None."""
        cursor = yield from self.find(filter, projection, sort, limit=1)
        while not cursor.is_exhausted:
            for content in (yield from cursor.next_batch(1)):
                return decode(content)
        return None

    def count_documents(self, filter: Spec, *, skip: int, limit: int) -> Steps[int]:
        """The number of documents that match."""
        _require_fields("filter", filter)
        _require_count("skip", skip)
        _require_count("limit", limit)
        return (yield from self._store.count(self._namespace, filter, skip, limit))

    def distinct(self, key: str, filter: Spec | None) -> Steps[list[Any]]:
        """The different values of a field."""
        _require_fields("filter", filter or {})
        if not isinstance(key, str):
            raise DocumentError(f"the key must be a str, not {type(key).__name__}", Code.TypeMismatch)
        return (yield from self._store.distinct(self._namespace, key, filter or {}))

    def aggregate(self, pipeline: Sequence[Spec]) -> Steps[Cursor]:
        """Begin a pipeline."""
        cursor = yield from self._store.aggregate(self._namespace, pipeline)
        if pipeline and "$out" in pipeline[-1]:
            yield from _tidy(self._store.collect_garbage())
        return cursor

    def create_index(self, keys: SortSpec, **options: Any) -> Steps[str]:
        """Create an index and return its name."""
        key = sort_fields(keys)
        name = options.pop("name", None) or "_".join(f"{path}_{direction}" for path, direction in key.items())
        yield from self._store.create_indexes(self._namespace, [{"key": key, "name": name, **options}])
        yield from _tidy(self._store.finish_builds(self._namespace))
        return str(name)

    def drop_index(self, index: SortSpec) -> Steps[None]:
        """Drop an index by its name or its fields."""
        yield from self._store.drop_indexes(self._namespace, index if isinstance(index, str) else sort_fields(index))
        yield from _tidy(self._store.collect_garbage())

    def list_indexes(self) -> Steps[list[Document]]:
        """The indexes."""
        return (yield from self._store.list_indexes(self._namespace))

    def drop(self) -> Steps[None]:
        """Drop the collection and delete its rows."""
        yield from self._store.drop_collection(self._namespace)
        yield from _tidy(self._store.collect_garbage())

    def _update(self, statement: Spec) -> Steps[UpdateResult]:
        answer = yield from self._store.update(self._namespace, [statement])
        _raise_write_error(answer)
        upserted = answer.get("upserted")
        if upserted:
            return UpdateResult(0, 0, upserted[0]["_id"])
        return UpdateResult(answer["n"], answer["nModified"])


class QueryBuilder:
    """A query that has not begun. `sort`, `skip` and `limit` can be set until the first document is read."""

    def __init__(self, methods: CollectionMethods, query: Sequence[Any], options: Mapping[str, Any]) -> None:
        self._methods = methods
        self._query = query
        self._options = dict(options)

    def sort(self, key: SortSpec, direction: int = 1) -> Self:
        """Set the order: a field and its direction, or [(field, direction), ...]."""
        self._options["sort"] = {key: direction} if isinstance(key, str) else key
        return self

    def skip(self, count: int) -> Self:
        """Leave out the first documents."""
        self._options["skip"] = count
        return self

    def limit(self, count: int) -> Self:
        """Return at most so many documents; 0: all."""
        self._options["limit"] = count
        return self

    def begin(self) -> Steps[Cursor]:
        """Begin to read."""
        return self._methods.find(*self._query, **self._options)


def sort_fields(given: SortSpec | None) -> dict[str, int]:
    """A sort order or the fields of an index in any of pymongo's forms."""
    if given is None:
        return {}
    if isinstance(given, str):
        return {given: 1}
    return dict(given)


def _tidy(steps: Steps[None]) -> Steps[None]:
    """Do housekeeping, since there may be no gateway. The method itself has succeeded, so an error is not raised."""
    with suppress(ZkvError):
        yield from steps


def _require_fields(what: str, given: object) -> None:
    """Raise DocumentError if an argument is not a mapping."""
    if not isinstance(given, Mapping):
        raise DocumentError(f"the {what} must be a dict, not {type(given).__name__}", Code.TypeMismatch)


def _require_count(what: str, given: object) -> None:
    """Raise DocumentError if an argument is not a number of documents."""
    if not isinstance(given, int) or given < 0:
        raise DocumentError(f"{what} must be a whole number from 0 on, not {given!r}", Code.BadValue)


def _raise_write_error(answer: Document) -> None:
    for error in answer.get("writeErrors", ()):
        details = {name: value for name, value in error.items() if name not in ("code", "errmsg")}
        effect: Effect = "unknown" if answer["n"] else error.effect
        kind = DocumentTooLarge if error["code"] == Code.BSONObjectTooLarge else DocumentError
        raise kind(error["errmsg"], error["code"], details={**details, "n": answer["n"]}, effect=effect)
