"""The id of a new collection, with which all its keys in the table `documents` begin."""

import re
from hashlib import blake2b
from typing import Final

from zkv.core.formats import apps, tenants

ID_BYTES: Final = 16  # in a tenant, they follow its prefix
ID_PATTERN: Final = rb"(?:[0-9a-f]{%d}|%b[0-9a-f]{%d})" % (ID_BYTES, tenants.PREFIX_PATTERN, ID_BYTES)
_ID: Final = re.compile(ID_PATTERN)
_VARIANTS: Final = 1_024


def id_of(key: bytes) -> bytes:
    """Return the id of the collection with which this key begins, or b"" if there is none."""
    found = _ID.match(key)
    return found[0] if found else b""


def new_id_in(tenant_prefix: bytes, uuid: bytes) -> bytes:
    """Return the id of a new collection of the tenant with this `data_prefix`."""
    return tenant_prefix + blake2b(uuid, digest_size=ID_BYTES // 2).hexdigest().encode()


def tenant_id_in(collection_id: bytes) -> str:
    """Return the ID of the tenant in a result of `new_id_in`."""
    return collection_id[-ID_BYTES - 1 - tenants.ID_DIGITS : -ID_BYTES - 1].decode()


def new_id(database: str, uuid: bytes) -> bytes:
    """Return the digits of the database, followed by a hash of its name and of the collection's random `uuid`.

    Nodes accept no other new id from the user of an app. So that user cannot choose the id of existing rows.
    """
    return apps.digits_of(database) + _hash(database, uuid).encode()


def with_high_id(database: str, uuid: bytes) -> bytes:
    """Return a variant of a random `uuid` whose id is above that of almost every other collection of the database.

    Borders inside this collection then do not separate the others from each other, or from the jobs of their app.
    """
    variants = [uuid[:-2] + number.to_bytes(2, "big") for number in range(_VARIANTS)]
    return max(variants, key=lambda variant: _hash(database, variant))


def _hash(database: str, uuid: bytes) -> str:
    return blake2b(database.encode() + b"\0" + uuid, digest_size=(ID_BYTES - apps.DIGITS) // 2).hexdigest()
