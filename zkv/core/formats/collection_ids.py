"""The id of a new collection, with which all its keys in the table `documents` begin."""

from hashlib import blake2b
from typing import Final

from zkv.core.formats import apps

ID_BYTES: Final = 16


def new_id(database: str, uuid: bytes) -> bytes:
    """Return the digits of the database, followed by a hash of its name and of the collection's random `uuid`.

    Nodes accept no other new id from the user of an app. So that user cannot choose the id of existing rows.
    """
    digest = blake2b(database.encode() + b"\0" + uuid, digest_size=(ID_BYTES - apps.DIGITS) // 2)
    return apps.digits_of(database) + digest.hexdigest().encode()
