"""Compares the source with zkv: definitions, and the bytes of every document. It keeps one page in memory."""

from collections.abc import Iterator, Sequence
from hashlib import blake2b
from typing import Any, Final

from zkv.documents.store.indexes.mongodb_form import for_mongodb
from zkv.documents.store.layout.bson_codec import Document, encode
from zkv.documents.store.layout.exact_bson import only_id
from zkv.moving.mongo.copies import MODIFIABLE
from zkv.moving.mongo.source import VIEW, CollectionGone, Definition, Source
from zkv.moving.mongo.target import SHARED_ID, Target, described, digest, shared_ids
from zkv.moving.move import Run

_VERSIONS: Final = ("textIndexVersion", "2dsphereIndexVersion")  # of MongoDB's stored form
_FLAGS: Final = ("unique", "sparse", "hidden", "capped")
_EXACT: Final = ("validator", "pipeline", "partialFilterExpression")  # for ==, True is 1, and fields have no order


def compare(source: Source, target: Target, wanted: Sequence[Definition], run: Run) -> None:
    """Add each difference between the source and zkv to the report. Databases that only zkv has are ignored."""
    report = run.report
    listed = {name: one for database in source.databases() for name, one in target.listed(database).items()}
    report.total = sum(source.count(one) for one in wanted if one.kind != VIEW)
    for one in wanted:
        if one.namespace not in listed:
            report.add_difference(f"{one.namespace}: only in the source")
            continue
        copy = target.definition(one.namespace, listed.pop(one.namespace))
        for text in _of_definitions(one, copy):
            report.add_difference(f"{one.namespace}: {text}")
        try:
            for text in () if VIEW in (one.kind, copy.kind) else _of_documents(source, target, one, run):
                report.add_difference(text)
        except CollectionGone:
            report.add_difference(f"{one.namespace}: dropped or renamed in the source during the comparison")
    for name in listed:
        report.add_difference(f"{name}: only in zkv")


def _of_definitions(original: Definition, copy: Definition) -> Iterator[str]:
    ours, theirs = _meaning(copy.options), _meaning(original.options)
    yield from (f"the option {name} differs" for name in {**theirs, **ours} if ours.get(name) != theirs.get(name))
    for name in {**original.indexes, **copy.indexes}:
        if name not in copy.indexes or name not in original.indexes:
            yield f"the index {name} is only in {'zkv' if name in copy.indexes else 'the source'}"
        elif _meaning(for_mongodb(original.indexes[name])) != _meaning(for_mongodb(copy.indexes[name])):
            yield f"the index {name} differs"


def _meaning(options: Document) -> dict[str, Any]:
    """Return the options of a collection or index in a form that compares equal if they mean the same.

    Defaults and format versions are removed. The order of the fields in an index key counts.
    """
    meant = {name: value for name, value in options.items() if name not in _VERSIONS and name not in _FLAGS}
    meant = {name: value for name, value in meant.items() if name not in MODIFIABLE or value != MODIFIABLE[name]}
    meant |= {name: True for name in _FLAGS if options.get(name)}
    meant |= {name: encode({name: meant[name]}) for name in _EXACT if name in meant}
    if "key" in meant:
        meant["key"] = list(meant["key"].items())
    if meant.get("collation", {}).get("alternate") == "non-ignorable":  # `maxVariable` then has no effect
        meant["collation"] = {**meant["collation"], "maxVariable": None}
    return meant


def _of_documents(source: Source, target: Target, collection: Definition, run: Run) -> Iterator[str]:
    namespace, shared, is_equal, order = collection.namespace, 0, True, blake2b()
    for page in source.pages(collection):
        wanted = {only_id(one): digest(one) for one in page}
        found = target.digests(namespace, wanted)
        yield from (f"{described(namespace, identity)}: {SHARED_ID}" for identity in shared_ids(page))
        shared += len(wanted.keys() & found.keys())
        order.update(b"".join(wanted.values()))
        for identity in [identity for identity in wanted if found.get(identity) != wanted[identity]]:
            is_equal = False
            yield f"{described(namespace, identity)}: {'differs' if identity in found else 'only in the source'}"
        run.report.compared = (run.report.compared or 0) + len(page)
        run.display.progress()
    stored, own_order = 0, blake2b()
    for page in target.pages(namespace):
        stored += len(page)
        own_order.update(b"".join(map(digest, page)) if collection.is_capped else b"")
    if stored != shared:
        yield from _only_in_target(source, target, collection)
        if stored < shared:
            yield f"{namespace}: a scan in zkv finds {stored:,} of {shared:,} documents"
    elif collection.is_capped and is_equal and order.digest() != own_order.digest():
        yield f"{namespace}: the documents have another order"


def _only_in_target(source: Source, target: Target, collection: Definition) -> Iterator[str]:
    for page in target.pages(collection.namespace):
        ids = list(map(only_id, page))
        found = {only_id(one) for some in source.pages(collection, ids) for one in some}
        yield from (f"{described(collection.namespace, one)}: only in zkv" for one in ids if one not in found)
