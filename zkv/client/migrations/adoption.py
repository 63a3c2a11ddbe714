"""Copies shared collections of an app into its tenants, by the value of a field.

A survey reads the sources and the existing tenants, and refuses what cannot be copied before anything is written. It
keeps only a count and a checksum for each tenant. The copy inserts what is missing, so it can be repeated. At last, the
checksums of the tenants must equal those of the survey, and the markers of the sources must be unchanged.
"""

from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from hashlib import blake2b
from typing import Any, Final, NamedTuple

from bson import Binary, Int64, ObjectId
from bson.binary import UUID_SUBTYPE

from zkv import limits
from zkv.client.client import Client
from zkv.client.documents.blocking import run
from zkv.client.migrations.placements import adopted_at, read_writes, record_adoption
from zkv.client.migrations.report import Progress
from zkv.client.tenants.context import name_text
from zkv.core.apps.tenants.tenant import Tenant
from zkv.core.client.steps import Steps
from zkv.documents.collation.scopes import run_in
from zkv.documents.errors import Code
from zkv.documents.scalars.types import shown
from zkv.documents.store.catalogue.catalogue import read_rows
from zkv.documents.store.catalogue.placements import COPYING
from zkv.documents.store.document_store import DocumentStore
from zkv.documents.store.first_writes import create_like
from zkv.documents.store.indexes.declared import rule_fingerprint
from zkv.documents.store.layout.bson_codec import Document, decode
from zkv.documents.store.layout.collection import Collection, Namespace
from zkv.documents.store.layout.keys import MARKERS
from zkv.documents.values.collated import sort_key
from zkv.errors import Effect, InvalidRequest, NotPossible, ZkvError

BUFFER_BYTES = 32 * 1024 * 1024  # of documents that wait for further ones of their tenant
_PAGE_DOCUMENTS: Final = 500
_THREADS: Final = 8
_EXAMPLES_MAX: Final = 10
_USABLE: Final = f"a text of 1 to {limits.TENANT_NAME_BYTES_MAX} bytes, an integer, a UUID or an ObjectId"


class Adopted(NamedTuple):
    """The verified copy of one collection. `copied` counts those of the `documents` that this run has inserted."""

    collection: str
    documents: int
    tenants: int
    copied: int


@dataclass
class _Checksum:
    """Stands for a set of documents, in any order."""

    count: int = 0
    total: int = 0

    def add(self, content: bytes) -> None:
        self.count += 1
        self.total += int.from_bytes(blake2b(content, digest_size=16).digest())


def adopt(client: Client, app: str, collections: Sequence[str], field: str, progress: Progress) -> list[Adopted]:
    """Copy and verify the collections, and create their tenants. Raises NotPossible, which names the cause."""
    if not all(field.split(".")) or field.startswith("$"):
        raise InvalidRequest(f"{field!r} is not the name of a field")
    with ThreadPoolExecutor(_THREADS) as threads:
        adoption = _Adoption(client, app, field, progress, threads)
        copies = [_Copy(adoption, name) for name in dict.fromkeys(collections)]
        effect: Effect = "none"
        try:
            for one in copies:
                one.survey()
            existing = list(adoption.app.tenants)
            for one in copies:
                one.compare(existing)
            effect = "unknown"
            for one in copies:
                one.record(is_complete=False)
            adoption.each(adoption.app.tenants.create, sorted(adoption.values.keys() - set(existing)))
            results = [one.copy() for one in copies]
        except ZkvError as error:
            for one in copies if isinstance(error, NotPossible) else ():
                one.require_unchanged(effect)  # a change would explain any other finding
            raise error.with_effect(effect) from error.__cause__
        for one in copies:
            one.require_unchanged(effect)
        for one in copies:
            one.record(is_complete=True)
    return results


class _Adoption:
    """What the copies of all collections share. `values` has the first value of the field for each tenant's name."""

    def __init__(self, client: Client, app: str, field: str, progress: Progress, threads: ThreadPoolExecutor) -> None:
        self.app, self.field, self.progress = client.app(app), field, progress
        self.store = client.documents(app)._scope.store()
        self.values: dict[str, object] = {}
        self._ask, self._threads = client.ask, threads
        self._tenants: dict[str, Tenant] = {}

    def run[T](self, steps: Steps[T]) -> T:
        return run(self._ask, steps)

    def each[T](self, work: Callable[[str], T], names: Iterable[str]) -> list[T]:
        return list(self._threads.map(work, names))

    def pages(
        self, store: DocumentStore, namespace: Namespace, filter: Document | None = None
    ) -> Iterator[list[bytes]]:
        cursor = self.run(store.find(namespace, filter=filter or {}))
        while not cursor.is_exhausted:
            yield self.run(cursor.next_batch(_PAGE_DOCUMENTS))

    def target(self, name: str, collection: str) -> tuple[DocumentStore, Namespace]:
        tenant = self._tenants.setdefault(name, Tenant(self.app.name, name))
        return self.store.in_tenant(tenant), Namespace(tenant.database, collection)

    def value_in(self, document: Document) -> Any:
        value: Any = document
        for part in self.field.split("."):
            value = value.get(part) if isinstance(value, dict) else None
        return value

    def name_in(self, document: Document) -> str | None:
        """Return the name of the document's tenant, or None if its field has no usable value."""
        value = self.value_in(document)
        if type(value) is Binary and value.subtype == UUID_SUBTYPE and len(value) == 16:
            return name_text(value.as_uuid())
        try:
            return name_text(value) if type(value) in (str, int, Int64, ObjectId) else None
        except InvalidRequest:
            return None


class _Copy:
    """The work on one shared collection. `_missing` has the tenants that lack some of their documents."""

    def __init__(self, adoption: _Adoption, name: str) -> None:
        self._adoption, self._name = adoption, name
        self._namespace = Namespace(adoption.app.name, name)
        source = adoption.run(adoption.store.current(self._namespace))
        if source is None:
            raise NotPossible(
                f"app {adoption.app.name} has no shared collection {name}", advice="check both names", effect="none"
            )
        if source.options.get("capped"):
            what = f"{name} is capped, and its limit and order cannot be divided among tenants"
            raise NotPossible(what, advice="copy its documents with a program of your own", effect="none")
        if not all(index.is_ready for index in source.indexes):
            raise NotPossible(f"an index of {name} is being built", advice="wait for that, or drop it", effect="none")
        self._source = source
        self._markers = self._read_markers()
        self._writes = adoption.run(read_writes(source))
        self._expected: dict[str, _Checksum] = defaultdict(_Checksum)
        self._missing: set[str] = set()

    def survey(self) -> None:
        adoption, collation = self._adoption, self._source.collation
        unusable, examples = 0, list[str]()
        folded: dict[object, object] = {}
        for content, document in self._documents("reading"):
            name, value = adoption.name_in(document), adoption.value_in(document)
            if name is None:
                unusable += 1
                examples += [shown(document["_id"])] if unusable <= _EXAMPLES_MAX else []
                continue
            if (other := adoption.values.setdefault(name, value)) != value:
                raise self._ambiguity(other, value, f"differ, but both mean the tenant {name!r}")
            is_new = name not in self._expected
            if is_new and (other := folded.setdefault(run_in(collation, sort_key, value), value)) != value:
                raise self._ambiguity(other, value, "are equal in its collation, but mean two tenants")
            self._expected[name].add(content)
        if unusable:
            what = f"`{adoption.field}` is not {_USABLE} in {unusable:,} documents of {self._name}"
            raise NotPossible(f"{what}, such as {', '.join(examples)}", advice="set the field, or delete them")

    def compare(self, existing: Sequence[str]) -> None:
        """Find what the existing tenants lack. Raises NotPossible if one has anything but a part of its copy."""
        self._missing = set(self._expected)
        reasons = self._adoption.each(self._difference, existing)
        if found := [f"{name!r} has {reason}" for name, reason in zip(existing, reasons, strict=True) if reason]:
            what = f"in {len(found):,} tenants, {self._name} differs from the shared collection"
            advice = "if it is an outdated copy, drop that collection or the tenant, and repeat the command"
            raise NotPossible(f"{what}: {'; '.join(found[:_EXAMPLES_MAX])}", advice=advice)

    def copy(self) -> Adopted:
        adoption, copied, size = self._adoption, 0, 0
        waiting: dict[str, list[bytes]] = defaultdict(list)

        def insert_waiting() -> int:
            return sum(adoption.each(lambda name: self._insert(name, waiting.pop(name)), list(waiting)))

        for content, document in self._documents("copying") if self._missing else ():
            if (name := adoption.name_in(document)) is not None and name in self._missing:
                waiting[name].append(content)
                size += len(content)
            if size > BUFFER_BYTES:
                copied, size = copied + insert_waiting(), 0
        copied += insert_waiting()
        names = sorted(self._missing)
        for name, found in zip(names, adoption.each(self._checksum_in, names), strict=True):
            if found != self._expected[name]:
                what = f"the copy of {self._name} in the tenant {name!r} differs from its source"
                raise NotPossible(what, advice=self._stop_writers())
        return Adopted(self._name, self._total(), len(self._expected), copied)

    def record(self, *, is_complete: bool) -> None:
        self._adoption.run(record_adoption(self._namespace, adopted_at(self._writes) if is_complete else COPYING))

    def require_unchanged(self, effect: Effect) -> None:
        current = self._adoption.run(self._adoption.store.current(self._namespace))
        if current is None or current.versions != self._source.versions or self._read_markers() != self._markers:
            what = f"the shared collection {self._name} has changed during the copy"
            raise NotPossible(what, advice=self._stop_writers(), effect=effect)

    def _stop_writers(self) -> str:
        if any("expireAfterSeconds" in index.options for index in self._source.indexes):
            return "stop all writers, and the workers and gateways that serve its TTL index; then repeat the command"
        return "stop all writers, and repeat the command"

    def _read_markers(self) -> object:
        return self._adoption.run(read_rows([root + kind for root in self._source.roots for kind in MARKERS]))

    def _total(self) -> int:
        return sum(one.count for one in self._expected.values())

    def _documents(self, doing: str) -> Iterator[tuple[bytes, Document]]:
        adoption, read = self._adoption, 0
        total = adoption.run(adoption.store.count(self._namespace))
        for page in adoption.pages(adoption.store, self._namespace):
            yield from zip(page, map(decode, page), strict=True)
            read += len(page)
            adoption.progress(f"{doing} {self._name}", read, max(read, total))

    def _ambiguity(self, first: object, second: object, reason: str) -> NotPossible:
        what = f"the values {first!r} and {second!r} of `{self._adoption.field}` in {self._name} {reason}"
        return NotPossible(what, advice="give all documents of one tenant the same value, and each tenant its own")

    def _checksum_in(self, name: str) -> _Checksum:
        found = _Checksum()
        for page in self._adoption.pages(*self._adoption.target(name, self._name)):
            for content in page:
                found.add(content)
        return found

    def _difference(self, name: str) -> str:
        """Return what the tenant has beside a part of its copy, or ""."""
        adoption = self._adoption
        store, namespace = adoption.target(name, self._name)
        own = adoption.run(store.current(namespace))
        if own is None:
            return ""
        if self._checksum_in(name) == self._expected.get(name, _Checksum()):
            self._missing.discard(name)
            return ""
        for page in adoption.pages(store, namespace):
            documents = list(map(decode, page))
            filter = {"_id": {"$in": [one["_id"] for one in documents]}}
            shared = {content for some in adoption.pages(adoption.store, self._namespace, filter) for content in some}
            for content, document in zip(page, documents, strict=True):
                if content not in shared or adoption.name_in(document) != name:
                    return f"another document {shown(document['_id'])}"
        return "" if _rules(own) == _rules(self._source) else "other indexes or options"

    def _insert(self, name: str, contents: list[bytes]) -> int:
        """A duplicate is a document that an earlier run has copied. The checksum finds any other one."""
        adoption = self._adoption
        store, namespace = adoption.target(name, self._name)
        if adoption.run(store.current(namespace)) is None:
            adoption.run(create_like(store, namespace, self._source))
        reply = adoption.run(store.without_validation().keeping_timestamps().insert(namespace, contents, ordered=False))
        for error in reply.get("writeErrors", ()):
            if error["code"] != Code.DuplicateKey:
                what = f"the document {shown(decode(contents[error['index']])['_id'])} of {self._name} cannot be copied"
                raise NotPossible(f"{what}: {error['errmsg']}", advice="correct or delete it")
        return int(reply["n"])


def _rules(collection: Collection) -> object:
    return collection.options, set(map(rule_fingerprint, collection.ready_indexes))
