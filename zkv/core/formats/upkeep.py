"""The rows that say which background work is due for the tenants of an app. So nobody polls their collections.

    catalogue/ a APP NUL                     the app has had a tenant
    PARTITION's catalogue:
        V ID . COLLECTION                    the collection has a new index that depends on the version of a library
        W ID .                               the *garbage mark* of the tenant ID, which no tenant row has
        W ID . COLLECTION                    the collection has changed, so it can have garbage or an abandoned build
        X DUE ID . COLLECTION                the *expiry record*: a document may expire from the time DUE on
    DIGITS . APP . c ./ L                    the lease of the process that does the app's upkeep; it expires
    DIGITS . APP . c ./ L NAME               the lease of a restore; it expires

The value of a collection's row is DATABASE NUL COLLECTION, which a rename can have outdated. That of a garbage mark is
empty, or the NAME of a lease while a restore writes the tenant.
"""

import re
from typing import Final

from zkv.core.formats import apps, tenants

APPS_WITH_TENANTS: Final = b"catalogue/a"
LIBRARY: Final = b"V"
WORK: Final = b"W"
EXPIRY: Final = b"X"
LEASE: Final = b"L"
_APP_KEY: Final = re.compile(b"%b(%b)\0" % (APPS_WITH_TENANTS, apps.NAME_PATTERN.encode()))
_DUE_DIGITS: Final = 12
_DUE_MS_MAX: Final = 16**_DUE_DIGITS - 1


def app_key(app: str) -> bytes:
    """The key of the row that exists from before the creation of the app's first tenant."""
    return APPS_WITH_TENANTS + app.encode() + b"\0"


def app_in(key: bytes) -> str:
    """The app that has this `app_key`, or "" for any other key."""
    found = _APP_KEY.fullmatch(key)
    return found[1].decode() if found else ""


def prefix(partition: str, kind: bytes) -> bytes:
    """The prefix of a partition's rows of one kind, such as WORK."""
    return tenants.catalogue_prefix(partition) + kind


def lease_key(app: str, name: bytes = b"") -> bytes:
    """The key of the lease of a restore with this name, or without a name that of the app's upkeep."""
    return prefix(app, LEASE) + name


def garbage_key(partition: str, tenant_id: str) -> bytes:
    """The key of a garbage mark. The keys of the work on that tenant's collections begin with it."""
    return work_key(tenants.data_prefix(partition, tenant_id))


def work_key(subject: bytes) -> bytes:
    """The key of the work on a tenant's `data_prefix`, or on the id of one of its collections."""
    return _key(subject, WORK)


def library_key(subject: bytes) -> bytes:
    """The key that asks a gateway to check a collection's indexes, or with a `data_prefix` the start of such keys."""
    return _key(subject, LIBRARY)


def expiry_key(collection_id: bytes, due_ms: int) -> bytes:
    """The key of an expiry record of a tenant's collection."""
    return _key(collection_id, _due(due_ms))


def expiry_bound(partition: str, due_ms: int) -> bytes:
    """The key below which a partition has the expiry records that are due at this time."""
    return prefix(partition, _due(due_ms + 1))


def subject_of(partition: str, key: bytes) -> bytes:
    """The `data_prefix` or the id of a collection that is in the key of some work or of an expiry record."""
    rest = key.removeprefix(tenants.catalogue_prefix(partition))
    skipped = len(EXPIRY) + _DUE_DIGITS if rest.startswith(EXPIRY) else len(WORK)
    return _data_of(partition) + rest[skipped:]


def _key(subject: bytes, kind: bytes) -> bytes:
    partition = apps.partition_of(subject)
    return prefix(partition, kind) + subject.removeprefix(_data_of(partition))


def _data_of(partition: str) -> bytes:
    return apps.app_prefix(partition) + tenants.DATA + b"."


def _due(due_ms: int) -> bytes:
    return b"%b%0*x" % (EXPIRY, _DUE_DIGITS, min(max(due_ms, 0), _DUE_MS_MAX))
