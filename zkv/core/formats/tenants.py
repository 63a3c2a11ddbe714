"""Where the tenants of an app lie in the table `documents`.

A hash of its name puts a tenant into one of the app's 64 *partitions*. A partition has digits of its own, beside those
of its app. So all partitions begin in the app's shard, and nodes split between them as they do between apps.

    DIGITS . APP . c ./ T NAME           the *tenant row*, a Record; the tenant exists while this row does
    DIGITS . APP . c ./ ...              the partition's catalogue: its own rows n, p and hn of `catalogue/`
    DIGITS . APP . q . QUEUE / . ...     a queue with the jobs of the partition's tenants
    DIGITS . APP . t . ID . COLLECTION / ...    a collection; its id is all that precedes the "/"
    DIGITS . APP . t . ID . r . CALL /   a cached result

ID is random. A new tenant of the same name has another one, and so has a restored tenant. The collections of a tenant
are those of the database APP:NAME, a name that no other database can have.
"""

import re
from functools import lru_cache
from hashlib import blake2b
from typing import Final
from urllib.parse import unquote

import msgspec

from zkv import limits
from zkv.core.formats import apps

ID_DIGITS: Final = 16
CATALOGUE: Final = b"c"
DATA: Final = b"t"
TENANT_ROW: Final = b"T"
SEPARATOR: Final = ":"
_APP: Final = rb"[0-9a-f]{%d}\.%b\." % (apps.DIGITS, apps.NAME_PATTERN.encode())
PREFIX_PATTERN: Final = _APP + rb"t\.[0-9a-f]{%d}\." % ID_DIGITS
CATALOGUE_PATTERN: Final = _APP + rb"c\./"
_PREFIX: Final = re.compile(PREFIX_PATTERN)
_CATALOGUE: Final = re.compile(CATALOGUE_PATTERN)
_APP_NAME: Final = re.compile(apps.NAME_PATTERN)
_DATABASE_MAX: Final = 64 + 3 * limits.TENANT_NAME_BYTES_MAX  # characters; the cache keeps no longer text
_ESCAPED: Final = re.compile(r'[\x00-\x20\x7f/\\."$*<>:|?%]')


class Record(msgspec.Struct, frozen=True, array_like=True):
    """The value of a tenant row. While it `holds_jobs`, as a restored copy does, no worker runs a job of the tenant.

    One that also `is_copy` was restored under another name, and counts as no customer. A reader that lacks this field
    ignores it, and takes the tenant for a held one. Its release of the jobs then removes the mark too.
    """

    id: str
    created_ms: int
    holds_jobs: bool = False
    is_copy: bool = False


_RECORDS: Final = msgspec.msgpack.Decoder(Record)


def encode_record(record: Record) -> bytes:
    """The value of the tenant row."""
    return msgspec.msgpack.encode(record)


def decode_record(value: bytes) -> Record:
    """Decode a tenant row. Raises ValueError for any other value."""
    try:
        record = _RECORDS.decode(value)
    except msgspec.DecodeError as error:
        raise ValueError("it describes no tenant") from error
    if not re.fullmatch(f"[0-9a-f]{{{ID_DIGITS}}}", record.id):
        raise ValueError("it has an invalid id")
    return record


def is_name(name: str) -> bool:
    """Whether a tenant can have this name."""
    try:
        return 0 < len(name.encode()) <= limits.TENANT_NAME_BYTES_MAX
    except UnicodeEncodeError:
        return False


def partition_of(app: str, name: str) -> str:
    """The partition of a tenant. The functions of `apps` take it in place of the name of an app."""
    return apps.partition(app, blake2b(name.encode(), digest_size=1).digest()[0] % apps.PARTITIONS)


def catalogue_prefix(partition: str) -> bytes:
    """The key group of a partition's catalogue."""
    return apps.app_prefix(partition) + CATALOGUE + b"./"


def rows_prefix(partition: str) -> bytes:
    """The bytes that precede the name in the keys of a partition's tenant rows."""
    return catalogue_prefix(partition) + TENANT_ROW


def row_key(app: str, name: str) -> bytes:
    """The key of a tenant row."""
    return rows_prefix(partition_of(app, name)) + name.encode()


def in_catalogue(key: bytes) -> bytes:
    """What follows the "/" in a key of a partition's catalogue, or b"" for any other key."""
    found = _CATALOGUE.match(key)
    return key[found.end() :] if found else b""


def is_row_key(key: bytes) -> bool:
    """Whether this is the key of a tenant row."""
    return b"./" + TENANT_ROW in key and in_catalogue(key).startswith(TENANT_ROW)


def named_by(key: bytes) -> tuple[str, str]:
    """The app and the name in the key of a tenant row."""
    return apps.app_of(key), in_catalogue(key).removeprefix(TENANT_ROW).decode()


def data_prefix(partition: str, tenant_id: str) -> bytes:
    """The prefix of a tenant's collections and cached results."""
    return b"%b%b.%b." % (apps.app_prefix(partition), DATA, tenant_id.encode())


def moved_to(prefix: bytes, app: str, key: bytes) -> bytes:
    """The key that a cached result of the app has below a tenant's `data_prefix`."""
    return prefix + key.removeprefix(apps.app_prefix(app))


def data_prefix_of(key: bytes) -> bytes:
    """The `data_prefix` with which a key or the id of a collection begins, or b"" if it belongs to no tenant."""
    found = _PREFIX.match(key)
    return found[0] if found else b""


def id_in(key: bytes) -> str:
    """The ID of the tenant that has this key or collection id, or "" if there is none."""
    return data_prefix_of(key)[-ID_DIGITS - 1 : -1].decode()


def database_of(app: str, name: str) -> str:
    """The name of a tenant's database. Characters that MongoDB drivers refuse are written as in a URL."""
    return app + SEPARATOR + _ESCAPED.sub(lambda found: f"%{ord(found[0]):02X}", name)


def tenant_of(database: str) -> tuple[str, str] | None:
    """The app and the name of the tenant that has this database, or None if `database_of` returns no such name."""
    return _tenant_of(database) if SEPARATOR in database and len(database) <= _DATABASE_MAX else None


@lru_cache(maxsize=1_024)
def _tenant_of(database: str) -> tuple[str, str] | None:
    app, _, escaped = database.partition(SEPARATOR)
    name = unquote(escaped)
    is_valid = _APP_NAME.fullmatch(app) and is_name(name) and database_of(app, name) == database
    return (app, name) if is_valid else None


def app_of_database(database: str) -> str:
    """The database whose rights cover this one: the app for a tenant's database, and else the database itself."""
    tenant = tenant_of(database)
    return database if tenant is None else tenant[0]
