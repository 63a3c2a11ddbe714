"""The indexes that are declared with a typed collection."""

from collections.abc import Mapping, Sequence
from copy import copy
from functools import cached_property
from types import NoneType, UnionType
from typing import Annotated, Any, Final, Literal, TypeAlias, Union, get_args, get_origin

import msgspec

from zkv.client.models.index_checks import require_possible, require_text
from zkv.client.models.mapping import ModelMapping
from zkv.client.models.queries import Translation
from zkv.client.models.readings import readings_of
from zkv.client.models.shapes import Refused, alias_target
from zkv.documents.methods import IndexKeys, index_spec, sort_fields
from zkv.documents.python_types import DEFAULT_TYPES, PythonTypes
from zkv.documents.store.document_store import DocumentStore
from zkv.documents.store.index_builds.awaited_ttls import DeclaredTtls
from zkv.documents.store.indexes.declared import NO_LANGUAGE, NULLS_DISTINCT, READINGS, counts_nulls
from zkv.documents.store.indexes.text import TEXT
from zkv.documents.store.layout.bson_codec import Document, decode, encode
from zkv.documents.store.layout.collection import NOT_NULL, Collection, Namespace
from zkv.documents.text.fields import ALL_FIELDS
from zkv.errors import CodecError, InvalidRequest


class Index:
    """An index that a collection declares, with the arguments of `create_index`: `Index("email", unique=True)`.

    With `nulls_distinct=False`, a unique index counts None as a value, so only one document may lack the value.
    Raises InvalidRequest for that option without `unique=True`, or with `sparse=True`.
    """

    def __init__(self, keys: IndexKeys, *, nulls_distinct: Literal[False] | None = None, **options: Any) -> None:
        self.keys = keys
        self.options = options
        if nulls_distinct is not None:
            _check_nulls_distinct(nulls_distinct, options)
            options[NULLS_DISTINCT] = False


def _check_nulls_distinct(given: object, options: Mapping[str, Any]) -> None:
    if given is not False:
        advice = "leave it out: a unique index on one optional field of a model then allows many Nones"
        raise InvalidRequest(f"nulls_distinct can only be False, not {given!r}", advice=advice)
    if not options.get("unique"):
        raise InvalidRequest("nulls_distinct=False needs a unique index", advice="add `unique=True`")
    if options.get("sparse"):
        what = "nulls_distinct=False counts the documents that lack the value, but a sparse index leaves them out"
        raise InvalidRequest(what, advice="remove `sparse=True`")


Indexes: TypeAlias = Sequence[Index | str]


class DeclaredIndexes:
    """The indexes of a handle as the store takes them, and the states of the collection that `IndexUpkeep` has checked.

    A handle of dicts has `types` in place of a `mapping`.

    `readable` is the last state that needed no work before a read, and `prepared` before a write. `writable` is the
    last one in which no index blocked. They begin as False, because None stands for a collection that is not cached.
    """

    def __init__(
        self, collection: str, mapping: ModelMapping[Any] | None, indexes: Indexes, types: PythonTypes = DEFAULT_TYPES
    ) -> None:
        if not isinstance(indexes, list | tuple) or not all(isinstance(one, Index | str) for one in indexes):
            raise InvalidRequest('indexes must be a list such as ["name", zkv.Index("email", unique=True)]')
        self._collection, self._mapping = collection, mapping
        self._types = types
        self._original: DeclaredIndexes | None = None
        self._indexes = [Index(one) if isinstance(one, str) else one for one in indexes]
        self.is_empty = not indexes
        self._begin()
        _ = self.known_specs  # it raises for indexes that cannot work

    def require_possible_beside(self, others: Sequence["DeclaredIndexes"]) -> None:
        """Raise InvalidRequest unless the collection can have these indexes and those of its other handles."""
        if specs := [one.known_specs for one in others if one is not self]:
            require_possible(self._collection, [*specs, self.known_specs])

    def for_tenant(self) -> "DeclaredIndexes":
        """Return the same indexes for another collection."""
        indexes = copy(self)
        indexes._original = self
        indexes._begin()
        return indexes

    def ttls_of(self, name: str) -> DeclaredTtls | None:
        """Return what lets documents expire before the indexes are built, or None if none of them is a TTL index."""
        has_ttl = any("expireAfterSeconds" in one.options for one in self._indexes)
        return DeclaredTtls(name, lambda: self.specs) if has_ttl else None

    def searching(self, store: DocumentStore, namespace: Namespace) -> DocumentStore:
        """Return a store whose searches follow the declared text index, even if another one is stored."""
        return store.searching(namespace, lambda: (self._original or self)._text_options)

    @cached_property
    def _text_options(self) -> Mapping[str, Any]:
        found = [TEXT.define(spec).options for spec in self.specs if "text" in spec["key"].values()]
        return {name: options[name] for options in found for name in ("weights", "default_language")}

    def _begin(self) -> None:
        self.was_absent = False  # the collection, at the last read that has looked for it
        self.readable: Collection | Literal[False] = False
        self.prepared: Collection | Literal[False] = False
        self.writable: Collection | Literal[False] = False

    @cached_property
    def specs(self) -> list[Document]:
        """The indexes as the store takes them. Raises InvalidRequest, or CodecError if one does not fit the model."""
        if self._original is not None:
            return self._original.specs
        if self._mapping is None:
            specs = [decode(encode(self._types.given(index_spec(one.keys, one.options)))) for one in self._indexes]
        else:
            with self._mapping.refusing("a declared index is invalid"):
                specs = [self._spec(self._mapping, one) for one in self._indexes]
        require_possible(self._collection, [specs])
        return specs

    @property
    def known_specs(self) -> list[Document]:
        """The `specs`, or none while an annotation names a class that is not defined yet. A call then checks them."""
        try:
            return [] if self.is_empty else self.specs
        except CodecError as error:
            if isinstance(error.__cause__, NameError):
                return []
            raise

    @cached_property
    def counting_nulls(self) -> frozenset[str]:
        """The names of the indexes with `nulls_distinct=False`. Dicts have no optional fields, so there it has all."""
        return frozenset(spec["name"] for spec in self.specs if self._mapping is None or counts_nulls(spec))

    @cached_property
    def has_search(self) -> bool:
        """Whether there is an index of texts or locations."""
        return any(kind in ("text", "2d", "2dsphere") for spec in self.specs for kind in spec["key"].values())

    @cached_property
    def has_text(self) -> bool:
        """Whether there is an index of texts. This does not need the model's annotations."""
        return any("text" in sort_fields(one.keys).values() for one in self._indexes)

    def _spec(self, mapping: ModelMapping[Any], index: Index) -> Document:
        translation, options = Translation(mapping), dict(index.options)
        if "partialFilterExpression" in options:
            options["partialFilterExpression"] = translation.filter(options["partialFilterExpression"])
        for path in sort_fields(index.keys) if options.get("expireAfterSeconds") is not None else ():
            mapping.values().require_zone(translation.path(path)[1], f"a TTL index on `{path}`")
        if "expireAfterSeconds" in options and mapping.kinds:
            _require_own_kind(mapping, options.get("partialFilterExpression", {}).get(mapping.tag))
        for name in ("weights", "wildcardProjection"):
            if isinstance(options.get(name), Mapping):
                options[name] = translation.order(options[name])
        key = translation.order(index.keys)
        if options.get("unique") and NULLS_DISTINCT not in options and (len(key) == 1 or options.get("sparse")):
            paths = [translation.path(path)[0] for path in sort_fields(index.keys) if _is_optional(translation, path)]
            _leave_out_none(options, [path for path in paths if path != "_id" and key[path] in (1, -1)])
        if "text" in key.values():
            _require_texts(mapping, index)
            options.setdefault("language_override", NO_LANGUAGE)  # else a field named `language` would choose it
        if options.get("unique") and set(key) != {"_id"}:
            options[READINGS] = readings_of(mapping, key, options.get("partialFilterExpression"))
        return decode(encode(index_spec(key, options)))


def _require_texts(mapping: ModelMapping[Any], index: Index) -> None:
    """Refuse a text index that names a field without texts. One with a wildcard covers the texts below any field."""
    weights = index.options.get("weights", {})
    paths = [path for path, kind in sort_fields(index.keys).items() if kind == "text"]
    paths += weights if isinstance(weights, Mapping) else [str(weights)]
    for path in paths if ALL_FIELDS not in paths else ():
        require_text(mapping.shape, mapping.id.name if path == "_id" and mapping.id else path)


def _require_own_kind(mapping: ModelMapping[Any], condition: Any) -> None:
    """Refuse a kind's TTL index unless its `condition` on the tag selects only that kind."""
    test = condition if isinstance(condition, Mapping) else {"$eq": condition}
    if not all(one in mapping.kinds for one in test.get("$in", [test.get("$eq")])):
        own = mapping.of_own_kind({})
        advice = f"give it `partialFilterExpression={own!r}`, or declare it with a base model to expire all kinds"
        raise Refused(f"a TTL index of {mapping.model.__name__} would also delete documents of other kinds", advice)


def _leave_out_none(options: Document, paths: Sequence[str]) -> None:
    """Make a unique index partial, so that it allows many Nones. A filter that can name these paths stays as it is."""
    given = options.get("partialFilterExpression", {})
    if "partialFilterExpression" in options and options.get("sparse"):
        return  # the store refuses that
    if paths and not any(name in paths or name.startswith("$") for name in given):
        options["partialFilterExpression"] = {**given, **dict.fromkeys(paths, NOT_NULL)}


def _is_optional(translation: Translation, path: str) -> bool:
    """Whether the field, or a model on the way to it, can be None."""
    parent = path.rpartition(".")[0]
    if parent and _is_optional(translation, parent):
        return True
    return any(map(_allows_none, translation.path(path)[1].annotations))


def _allows_none(annotation: Any) -> bool:
    kind, arguments = get_origin(annotation) or annotation, get_args(annotation)
    if kind in (Union, UnionType, Literal):
        return any(map(_allows_none, arguments))
    if kind in (Annotated, Final):
        return any(map(_allows_none, arguments[:1]))
    if target := alias_target(annotation):
        return _allows_none(target)
    return kind in (None, NoneType, msgspec.UnsetType)
