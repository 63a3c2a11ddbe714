"""Keeps each collection of an app either shared or per tenant, whatever its programs declare (rule 110).

A name is shared while the app has a shared collection with it. A name that tenants have needs the row `record_key`,
because nobody can ask all tenants. That row lies beside the shared name row, so one request reads both, and each of
the two is created only while the other one is absent. Drivers and restores reach both placements, so their record is
only USED. Stored data can lack records, so a name without either row is looked for among the first tenants of each
partition. If there are more, one complete search records all names, and leaves the row `searched_key`.

Only the handles of apps are refused, and only when they read a name row or create one. The other handles of
their client fill the same cache, so they note which of its collections an app would refuse.
"""

import re
from collections.abc import Callable, Container, Hashable, Iterable, Mapping
from contextlib import suppress
from typing import Any, Final, NamedTuple

from zkv.core.client.concurrent_steps import concurrently
from zkv.core.formats import apps, tenants, upkeep
from zkv.core.shard.atomic_batch import CheckVersion
from zkv.core.shard.commands import Put, PutIf
from zkv.core.shard.key_layout import Row
from zkv.core.shardmap.partitioner import after_prefix
from zkv.documents.environment import Environment
from zkv.documents.store.caches.eviction import trim
from zkv.documents.store.catalogue.name_rules import is_temporary
from zkv.documents.store.catalogue.reads import read_collection, read_row, read_rows
from zkv.documents.store.catalogue.templates import Template, read_template, template_key
from zkv.documents.store.catalogue.tenancy import Tenancy
from zkv.documents.store.layout import limits, requests
from zkv.documents.store.layout.collection import Collection, Namespace
from zkv.documents.store.layout.keys import name_key
from zkv.documents.store.layout.requests import Steps
from zkv.errors import AccessDeniedError, InvalidRequest, NoSuchTable, NotServing, OutOfDiskSpace, QuotaExceeded

# The values of a record. Each forbids a new shared collection. The last two count only while one exists.
USED: Final = b"u"  # a tenant has got the name without an app; an existing shared collection stays shared
PER_TENANT: Final = b"t"
COPYING: Final = b"c"  # an adoption has begun, so the copies in the tenants can be incomplete
ADOPTED: Final = b"a"  # both placements serve until a migration; a digest of the verified source can follow

TRUSTED_MS = 10_000  # a process relies so long on a record that it has read; `share` waits for that
_SAMPLE_ROWS: Final = 128  # of each partition
_RECORDED_TOGETHER: Final = 100


def record_key(app: str, name: str) -> bytes:
    """The key of the row that says that the tenants of an app have collections with this name."""
    return upkeep.app_key(app) + name.encode()


def searched_key(app: str) -> bytes:
    """The key of the row that says that all names in the tenants of an app have records."""
    return upkeep.app_key(app) + b"\0"


class Stored(NamedTuple):
    """The two rows that decide about a name of an app."""

    namespace: Namespace
    record: Row | None
    shared: Row | None

    @property
    def state(self) -> bytes:
        """PER_TENANT, COPYING or ADOPTED, or b"" if no app or adoption has written a record."""
        if self.record is None or self.record.value == USED:
            return b""
        return PER_TENANT if self.shared is None else self.record.value[:1]

    def put(self, value: bytes) -> PutIf:
        """Build the write of the record, on condition that it is unchanged."""
        return PutIf(record_key(*self.namespace), value, self.record.version if self.record else 0)

    def change(self, value: bytes) -> Steps[bool]:
        """Write the record, and return False if one of the two rows has changed."""
        unchanged = CheckVersion(name_key(*self.namespace), self.shared.version if self.shared else 0)
        return (yield from requests.written([self.put(value), unchanged])).failed is None


def read_stored(namespace: Namespace) -> Steps[Stored]:
    """Read the rows of a name. The database of `namespace` is the app."""
    keys = [record_key(*namespace), name_key(*namespace)]
    try:
        rows = yield from read_rows(keys)
    except AccessDeniedError:  # a right on one tenant shows the shared row only while it is absent
        return Stored(namespace, (yield from read_row(keys[0])), Row(0, b""))
    return Stored(namespace, rows[keys[0]], rows[keys[1]])


class Names(NamedTuple):
    """The names of the collections that a search has found in the tenants of an app."""

    found: frozenset[str]
    is_complete: bool


def names_in_tenants(app: str, *, is_sample: bool) -> Steps[Names]:
    """List the names of the collections of all tenants, or of the first ones in each partition."""

    def names_in(partition: str) -> Steps[Names]:
        prefix, position = tenants.catalogue_prefix(partition) + b"n", None
        limit, names = _SAMPLE_ROWS if is_sample else limits.PAGE_ROWS, set[str]()
        with suppress(NoSuchTable):
            while True:
                page = yield requests.scan_page(prefix, after_prefix(prefix), limit=limit, position=position)
                names.update(key.partition(b"\0")[2].decode() for key, _, _ in page.rows)
                if (position := page.position) is None or is_sample:
                    break
        return Names(frozenset(names), position is None)

    parts = yield from concurrently([names_in(one) for one in apps.partitions(app)])
    return Names(frozenset[str]().union(*[one.found for one in parts]), all(one.is_complete for one in parts))


def record_names(app: str, names: Iterable[str]) -> Steps[None]:
    """Give each of these names of tenants' collections a record, unless it has one. This precedes their creation."""
    keys = [record_key(app, name) for name in sorted(names) if not is_temporary(Namespace(app, name))]
    for start in range(0, len(keys), _RECORDED_TOGETHER):
        while True:
            rows = yield from read_rows(keys[start : start + _RECORDED_TOGETHER])
            puts = [PutIf(key, USED, 0) for key, row in rows.items() if row is None]
            if not puts or (yield from requests.written(puts)).failed is None:
                break


def record_use(namespace: Namespace, placements: "Placements | None") -> Steps[None]:
    """Record a name that a collection is about to get, if that is in a tenant. A gateway has no `placements`."""
    app = tenants.app_of_database(namespace.database)
    if app != namespace.database and not (placements and placements.is_recorded(Namespace(app, namespace.collection))):
        steps = record_names(app, [namespace.collection])
        yield from steps if placements is None or placements.outside is None else placements.outside(steps)


def record_all_names(app: str) -> Steps[frozenset[str]]:
    """Search all tenants, record their names if this client can write, and return them."""
    names = (yield from names_in_tenants(app, is_sample=False)).found
    with suppress(AccessDeniedError, NotServing, OutOfDiskSpace, QuotaExceeded):
        yield from record_names(app, names)
        yield from requests.written([Put(searched_key(app), b"")])
    return names


def is_per_tenant(namespace: Namespace) -> InvalidRequest:
    """The refusal of a program that takes this name as shared."""
    app, name = namespace
    declare = f"declare it by app.collection({name!r}, per_tenant=True), also for a join"
    advice = f"{declare}; to make it shared, see `zkv tenants share --help`"
    return InvalidRequest(f"the collection {name} of app {app} is per_tenant, not shared", advice=advice)


def is_shared(namespace: Namespace) -> InvalidRequest:
    """The refusal of a program that takes this name as per tenant."""
    app, name = namespace
    declare = f"declare it by app.collection({name!r}) without per_tenant, also for a join"
    advice = f"{declare}; to make it per_tenant, complete `zkv tenants adopt`, or drop the shared collection"
    return InvalidRequest(f"the collection {name} of app {app} is shared, not per_tenant", advice=advice)


class RecentTemplate(NamedTuple):
    """A template that a client has read at `ms`, and the declarations that it has `offered` to it since."""

    ms: int
    template: Template
    offered: set[Hashable]


class KnownPlacements:
    """When a client has last found a name to be per tenant, and has last sampled the names in the tenants of an app.

    `misplaced` has the shared collections whose names belonged to the tenants at their last read.
    """

    __slots__ = ("misplaced", "per_tenant_ms", "samples", "templates")

    def __init__(self) -> None:
        self.misplaced: set[Namespace] = set()
        self.per_tenant_ms: dict[Namespace, int] = {}
        self.samples: dict[str, tuple[int, frozenset[str]]] = {}
        self.templates: dict[bytes, RecentTemplate] = {}


class Placements(NamedTuple):
    """The checks of one store. In a transaction, `outside` runs steps that are no part of it.

    The store takes none of the `distrusted` collections from its cache. Unless it `refuses`, it only notes them.
    """

    known: KnownPlacements
    environment: Callable[[], Environment]
    refuses: bool
    distrusted: Container[Namespace] = ()
    outside: Callable[[Steps[Any]], Steps[Any]] | None = None

    def read(self, namespace: Namespace, tenancy: Tenancy) -> Steps[Collection | None]:
        """Read a collection as `read_collection` does. Raises InvalidRequest if its name has the other placement."""
        app = tenants.app_of_database(namespace.database)
        if is_temporary(namespace) or not (self.refuses or re.fullmatch(apps.NAME_PATTERN, namespace.database)):
            return (yield from read_collection(namespace, tenancy))
        if app != namespace.database:
            found = yield from read_collection(namespace, tenancy)
            yield from self.require_per_tenant(Namespace(app, namespace.collection), is_used=found is not None)
            return found
        key, has_tenants = record_key(*namespace), upkeep.app_key(app)
        rows: dict[bytes, Row | None] = dict.fromkeys([key] if self.outside or not self.refuses else [key, has_tenants])
        sample = self.known.samples.get(app)  # one from after the read could rely on a later record
        found = yield from read_collection(namespace, tenancy, rows)
        record = rows[key]
        if record is not None and (found is None or record.value == PER_TENANT):
            self.known.misplaced.add(namespace)
            if self.refuses:
                raise is_per_tenant(namespace)
        else:
            self.known.misplaced.discard(namespace)
        # A process samples once. It does so again before it refuses, and if the sample is old at a creation.
        if found is None and self.refuses and (sample is None or namespace.collection in sample[1]):
            yield from self._outside(self._require_none_in_tenants(namespace, rows))
        return found

    def before_creation(self, namespace: Namespace) -> Steps[list[CheckVersion]]:
        """Return the conditions of the commit that creates a collection. Raises InvalidRequest."""
        app = tenants.app_of_database(namespace.database)
        if is_temporary(namespace) or not self.refuses:
            return []
        if app != namespace.database:
            yield from self.require_per_tenant(Namespace(app, namespace.collection), creates=True)
            return []
        if app in self.known.samples and not self._is_recent(self.known.samples[app][0]):
            del self.known.samples[app]
            yield from self._outside(self._require_none_in_tenants(namespace, {}))
        return [CheckVersion(record_key(*namespace), 0)]

    def recent_template(self, namespace: Namespace) -> Steps[RecentTemplate]:
        """Return the template for a collection. A client relies on it as long as on a record."""
        recent = self.known.templates.get(template_key(namespace))
        if recent is None or not self._is_recent(recent.ms):
            read = read_template(namespace)
            recent = self.note_template(namespace, (yield from read if self.outside is None else self.outside(read)))
        return recent

    def note_template(self, namespace: Namespace, template: Template) -> RecentTemplate:
        """Cache a template that this client has just read or written."""
        recent = self.known.templates[template_key(namespace)] = RecentTemplate(
            self.environment().now_ms, template, set()
        )
        trim(self.known.templates, limits.CACHED_COLLECTIONS)
        return recent

    def is_recorded(self, namespace: Namespace) -> bool:
        """Whether this client has lately seen the record of a name."""
        return namespace in self.known.per_tenant_ms and self._is_recent(self.known.per_tenant_ms[namespace])

    def require_per_tenant(self, namespace: Namespace, *, is_used: bool = False, creates: bool = False) -> Steps[None]:
        """Raise InvalidRequest if the name is shared.

        `is_used`: the tenant has the collection, which `share` rules out. So a record of any age will do.
        """
        seen_ms = self.known.per_tenant_ms.get(namespace)
        if seen_ms is None or not (is_used or self._is_recent(seen_ms)):
            yield from self._outside(self._record(namespace, is_used=is_used, creates=creates))

    def _record(self, namespace: Namespace, *, is_used: bool, creates: bool) -> Steps[None]:
        """A name that no tenant has stays free until a creation, so that a mistaken read binds nobody."""
        while True:
            began_ms = self.environment().now_ms
            stored = yield from read_stored(namespace)
            if stored.state == COPYING:
                raise is_shared(namespace)
            if stored.state:
                break
            if stored.shared is None and not (is_used or creates):
                return
            if stored.shared is not None and not is_used:
                names = yield from names_in_tenants(namespace.database, is_sample=True)
                if namespace.collection not in names.found:
                    raise is_shared(namespace)
            try:
                if (yield from stored.change(PER_TENANT if stored.shared is None else ADOPTED)):
                    break
            except AccessDeniedError, NotServing, OutOfDiskSpace:
                if creates:
                    raise
                break
        self.known.per_tenant_ms[namespace] = began_ms
        trim(self.known.per_tenant_ms, limits.CACHED_COLLECTIONS)

    def _require_none_in_tenants(self, namespace: Namespace, rows: Mapping[bytes, Row | None]) -> Steps[None]:
        """Raise InvalidRequest if a tenant has this name, which has had no record. `rows` were read with that."""
        app, name = namespace
        key, began_ms = upkeep.app_key(app), self.environment().now_ms
        if (rows if key in rows else (yield from read_rows([key])))[key] is None:
            return
        names, is_complete = yield from names_in_tenants(app, is_sample=True)
        if not (is_complete or name in names):
            if (yield from read_row(searched_key(app))) is None:
                names = yield from record_all_names(app)
            elif (yield from read_row(record_key(app, name))) is not None:  # another client has just searched
                raise is_per_tenant(namespace)
        self.known.samples[app] = began_ms, names
        if name in names:
            raise is_per_tenant(namespace)

    def _is_recent(self, ms: int) -> bool:
        return 0 <= self.environment().now_ms - ms < TRUSTED_MS

    def _outside(self, steps: Steps[None]) -> Steps[None]:
        return steps if self.outside is None else self.outside(steps)
