"""The rule for a cached result that was computed from others, or from the data of a tenant.

Such a *derived* result lists its *sources*: the row of each result that it has used, with the generations and sources
of that one, and the row of each tenant. It counts only while each source has the token that it had when it was used.
No row gets a token twice. So the deletion that invalidates a result also invalidates all that were derived from it, at
the same moment, and without knowing them. A source that expires or is evicted causes a miss.

If no row can show that a result is outdated, as after a read of an open transaction or an earlier snapshot, it is not
stored.
"""

import re
from collections.abc import Sequence
from hashlib import blake2b
from typing import Final, TypeAlias

import msgspec

from zkv.core.client.computation import Sources
from zkv.core.client.request import READ, WITH_TTL, KeyRequest
from zkv.core.formats import apps, tenants
from zkv.core.shard.commands import OPERATION_BYTES
from zkv.core.shard.key_layout import Row, unpack_row_with_ttl
from zkv.errors import AccessDeniedError, NoSuchTable

Keys: TypeAlias = tuple[bytes, ...]  # of a call's row, and then of its generations
StoredRows: TypeAlias = dict[bytes, bytes | None]  # by key, each with its version and remaining time
UNREADABLE: Final = (NoSuchTable, AccessDeniedError)  # the function may no longer use such a source, so it is a miss
_TOKEN: Final = re.compile(rb"#[0-9a-f]{24}")  # with its first byte, a call without groups sees no stamped result
_DIGEST_BYTES: Final = 12


def read_rows(table: str, keys: Keys) -> KeyRequest[StoredRows]:
    """Return the request that reads a call's row and its generations, or sources. They need not be of one moment."""
    size = (len(keys[0]) + OPERATION_BYTES) * len(keys)
    return KeyRequest(READ, table, WITH_TTL, keys, lambda rows, _reply: list(rows), size, single=False)


def is_token(row: bytes) -> bool:
    """Whether this is the row of a generation."""
    return _TOKEN.fullmatch(row) is not None


def token_of(unique: bytes) -> bytes:
    """Return a token that differs for each argument."""
    return b"#" + blake2b(unique, digest_size=_DIGEST_BYTES).hexdigest().encode()


def token_of_result(row: Row) -> bytes:
    """Return the token of a call's row. The version tells a result from an equal one that was computed later."""
    return token_of(b"%d %b" % (row.version, row.value))


class Derived(msgspec.Struct, frozen=True, array_like=True):
    """A derived result as it is stored. `keys` has its sources by table, and `digest` covers their tokens."""

    keys: dict[str, Keys]
    digest: bytes
    data: bytes

    def reads(self) -> list[KeyRequest[StoredRows]]:
        """Return the requests that read the sources. They can raise the errors of UNREADABLE."""
        return [read_rows(table, keys) for table, keys in self.keys.items()]

    def current_sources(self, key: bytes, answers: Sequence[StoredRows]) -> Sources | None:
        """Return the sources of the result under `key`, or None if the answers to `reads` show a change."""
        sources: Sources = {}
        for (table, keys), rows in zip(self.keys.items(), answers, strict=True):
            for source in keys:
                if (stored := rows[source]) is None:
                    return None
                sources[table, source] = _source_token(table, source, unpack_row_with_ttl(stored)[0])
        return sources if _digest(key, sources) == self.digest else None


_DECODER: Final = msgspec.msgpack.Decoder(Derived)


def encode_derived(key: bytes, sources: Sources, data: bytes) -> bytes:
    """Return what the row under `key` has in place of the encoded result `data`."""
    keys: dict[str, list[bytes]] = {}
    for table, source in sources:
        keys.setdefault(table, []).append(source)
    by_table = {table: tuple(some) for table, some in keys.items()}
    return msgspec.msgpack.encode(Derived(by_table, _digest(key, sources), data))


def decode_derived(encoded: bytes) -> Derived | None:
    """Decode what `encode_derived` has returned. Anything else gives None."""
    try:
        return _DECODER.decode(encoded)
    except msgspec.DecodeError:
        return None


def _source_token(table: str, key: bytes, row: Row) -> bytes:
    if table == apps.TABLE and tenants.is_row_key(key):
        return tenants.decode_record(row.value).id.encode()
    return row.value if is_token(row.value) else token_of_result(row)


def _digest(key: bytes, sources: Sources) -> bytes:
    """The key counts, because the sources of a result in a restored copy of an app are still those of the original."""
    return token_of(key + b"".join([sources[row] for row in sorted(sources)]))
