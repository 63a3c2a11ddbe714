"""Runs `shardCollection`. The shard key is checked as in MongoDB. It places the documents of an empty collection."""

from collections.abc import Mapping
from typing import Any, Final, NamedTuple

from zkv.documents.errors import Code, DocumentError
from zkv.documents.store.catalogue.state import StoreState, attempts
from zkv.documents.store.catalogue.tenancy import refuse_sharding
from zkv.documents.store.index_builds.builds import create_indexes
from zkv.documents.store.index_builds.declarations import records_of
from zkv.documents.store.layout import limits
from zkv.documents.store.layout.collection import COMPANION, ID_INDEX, Collection, Index, Namespace
from zkv.documents.store.layout.requests import Steps
from zkv.documents.store.spreading.cut_requests import can_be_cut, spread_at_once

_HASHED: Final = "hashed"


class ShardKey(NamedTuple):
    """The key that `shardCollection` was given. If it has a `collation`, that must be the simple one."""

    pattern: Mapping[str, Any]
    is_unique: bool = False
    collation: Mapping[str, Any] | None = None

    @property
    def placement(self) -> tuple[str, ...]:
        """The placing fields: those up to the hashed one, or else the first. `_id` alone needs no placement."""
        kinds = list(self.pattern.values())
        paths = tuple(self.pattern)[: kinds.index(_HASHED) + 1 if _HASHED in kinds else 1]
        return paths if paths != ("_id",) else ()


def shard_collection(state: StoreState, namespace: Namespace, key: ShardKey) -> Steps[None]:
    """Record the shard key, create an index for it if needed, and spread the collection over the nodes.

    An absent collection is created. Raises DocumentError if the key or the collection is unsuitable, or if the
    collection already has another shard key.
    """
    _check_key(key)
    refuse_sharding(namespace.database)
    if namespace.database in ("admin", "config", "local") or namespace.collection.startswith("system."):
        raise DocumentError(f"can't shard the system collection {namespace}", Code.IllegalOperation)
    for _ in attempts():
        collection = yield from state.catalogue.current(namespace)
        if collection is not None and collection.shard_key is not None:
            break
        if collection is None:
            yield from state.catalogue.create(namespace)
        else:
            yield from _shard(state, collection, key)
    assert collection is not None
    known = list((collection.shard_key or {}).items()), collection.is_shard_key_unique
    if known != (list(key.pattern.items()), key.is_unique):
        what = f"sharding already enabled for collection {namespace} with different options"
        raise DocumentError(what, Code.AlreadyInitialized)
    if not _has_index(collection, key):
        name = "_".join(f"{path}_{kind if kind == _HASHED else 1}" for path, kind in key.pattern.items())
        options = ({"unique": True} if key.is_unique else {}) | ({"collation": key.collation} if key.collation else {})
        yield from create_indexes(state, namespace, [{"key": key.pattern, "name": name, **options}])
    yield from spread_at_once(collection)


def _shard(state: StoreState, collection: Collection, key: ShardKey) -> Steps[None]:
    """Try once to record the shard key.

    An empty collection is replaced by one with 16 buckets. Stored documents are not placed again, so any other
    collection gets a bucket root instead, and can then be cut.
    """
    _check_collection(collection, key)
    empty = yield from state.catalogue.empty_count(collection)
    if empty is None and not _has_index(collection, key):
        what = "Please create an index that starts with the proposed shard key before sharding the collection"
        raise DocumentError(what, Code.InvalidOptions)
    keyed = collection._replace(declared_key=dict(key.pattern), is_shard_key_unique=key.is_unique)
    if empty is None:
        yield from state.catalogue.add_roots(keyed)
    else:
        records = yield from records_of(collection)
        yield from state.catalogue.add_buckets(keyed._replace(placement=key.placement), empty, records)


def _check_key(key: ShardKey) -> None:
    kinds = list(key.pattern.values())
    if not 0 < len(kinds) <= limits.INDEX_FIELDS_MAX:
        raise DocumentError(f"a shard key has 1 to {limits.INDEX_FIELDS_MAX} fields", Code.BadValue)
    for path in key.pattern:
        if any(not part or (part.startswith("$") and part not in ("$db", "$id", "$ref")) for part in path.split(".")):
            raise DocumentError(f"the shard key cannot have the field {path!r}", Code.BadValue)
    if any(kind not in (1, _HASHED) or isinstance(kind, bool) for kind in kinds) or kinds.count(_HASHED) > 1:
        what = "Shard key can contain at most one 'hashed' field, and/or multiple numerical fields set to a value of 1"
        raise DocumentError(what, Code.BadValue)
    if key.is_unique and _HASHED in kinds:
        raise DocumentError("Hashed shard keys cannot be declared unique", Code.InvalidOptions)
    if key.collation is not None and key.collation.get("locale") != "simple":
        raise DocumentError("The collation for shardCollection must be {locale: 'simple'}", Code.BadValue)


def _check_collection(collection: Collection, key: ShardKey) -> None:
    if collection.options.get("viewOn"):
        raise DocumentError("Views cannot be sharded", Code.CommandNotSupportedOnView)
    if not can_be_cut(collection):
        raise DocumentError("can't shard a capped collection", Code.InvalidOptions)
    if key.collation is None and collection.options.get("collation", {}).get("locale", "simple") != "simple":
        what = "Collection has a default collation. Must specify collation {locale: 'simple'}"
        raise DocumentError(what, Code.BadValue)
    paths = list(key.pattern)
    for index in [index for index in collection.indexes if index.name != ID_INDEX and COMPANION not in index.name]:
        if index.is_unique and list(index.key_pattern)[: len(paths)] != paths:
            what = f"can't shard collection '{collection.namespace}' with the unique index {index.name}"
            advice = "drop the index, and create it again after sharding"
            raise DocumentError(f"{what}: the shard key must be its prefix; {advice}", Code.InvalidOptions)
        if key.is_unique and not index.is_unique and dict(index.key_pattern) == dict(key.pattern):
            raise DocumentError(f"the index {index.name} is not unique, but the shard key is", Code.InvalidOptions)


def _has_index(collection: Collection, key: ShardKey) -> bool:
    return list(key.pattern) == ["_id"] or any(_supports(index, key) for index in collection.ready_indexes)


def _supports(index: Index, key: ShardKey) -> bool:
    fields, wanted = list(index.key_pattern.items()), list(key.pattern.items())
    is_whole = not (index.is_sparse or index.is_multikey or index.with_nulls().partial_filter or index.collation)
    return is_whole and (index.is_unique and fields == wanted if key.is_unique else fields[: len(wanted)] == wanted)
