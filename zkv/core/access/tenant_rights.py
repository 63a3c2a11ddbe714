"""The right to read one tenant: its stored form, and all that it permits (rule 123).

It is a grant of `read` on the pattern `tenant.` DATA_PREFIX HASH, where the prefix has the app and the tenant's ID, and
the hash is that of the tenant's name. That text is longer than the name of any table, and does not begin with
`documents`. So a process that does not know the form takes it for no right, and still applies all other grants.
"""

import re
from collections.abc import Callable, Container
from functools import lru_cache
from hashlib import blake2b
from typing import Final, NamedTuple

from zkv.core.access.rules import TENANT_PATTERNS, AccessRules
from zkv.core.formats import apps, collection_ids, tenants, upkeep

_HASH_BYTES: Final = 16
_PATTERN: Final = re.compile(rf"{re.escape(TENANT_PATTERNS)}({tenants.PREFIX_PATTERN.decode()})([0-9a-f]{{32}})")
_NAMES: Final = b"catalogue/n"
_DROPPED: Final = b"catalogue/d"
# A partition's row of a name, of its former collections or of its loss; a session's row has a further NUL.
_OF_NAME: Final = re.compile(rb"(?:n|p|hn)([^\0]+)\0[^\0]*")

Stored = Callable[[bytes], bytes | None]  # the value of a row, or b""; None: this node serves no read of that row


class TenantGrant(NamedTuple):
    """The tenant that a grant names. `prefix` is its `data_prefix`."""

    prefix: bytes
    name_hash: str

    @property
    def pattern(self) -> str:
        """The `tables` of the grant."""
        return f"{TENANT_PATTERNS}{self.prefix.decode()}{self.name_hash}"

    @property
    def app(self) -> str:
        """The name of the tenant's app."""
        return apps.app_of(self.prefix)

    @property
    def id(self) -> str:
        """The tenant's ID."""
        return tenants.id_in(self.prefix)

    def has_name(self, app: str, name: str) -> bool:
        """Whether the tenant had this name. Another one can have it by now."""
        return self == tenant_grant(app, name, self.id)


def tenant_grant(app: str, name: str, tenant_id: str) -> TenantGrant:
    """Return the grant on the tenant with this name and ID."""
    return TenantGrant(tenants.data_prefix(tenants.partition_of(app, name), tenant_id), _hash(app, name))


def tenant_grant_in(pattern: str) -> TenantGrant | None:
    """Decode the pattern of a grant, or return None if it names no tenant."""
    found = _PATTERN.fullmatch(pattern)
    return TenantGrant(found[1].encode(), found[2]) if found and apps.partition_of(found[1].encode()) else None


class TenantRights:
    """What one user may read by its grants on tenants. Whatever no method permits is refused.

    The rows of collections have the ID in their keys. The tenant row and the rows of names do not, so they are
    permitted only while the stored tenant row has a granted ID. All of them lie in one key group.
    """

    def __init__(self, patterns: frozenset[str]) -> None:
        self.grants = sorted(filter(None, map(tenant_grant_in, patterns)))
        self._prefixes = {one.prefix for one in self.grants}
        self._apps = {one.app for one in self.grants}
        self._start_keys = {apps.result_key(app, b"") for app in self._apps}  # no row has them: see `AppStart`
        self._by_hash: dict[str, list[TenantGrant]] = {}
        for one in self.grants:
            self._by_hash.setdefault(one.name_hash, []).append(one)

    def ids_of(self, app: str, name: str) -> frozenset[str]:
        """Return the IDs under which the user may read a tenant of this name."""
        found = self._by_hash.get(_hash(app, name), ()) if app in self._apps else ()
        return frozenset([one.id for one in found if one.has_name(app, name)])

    def has_key(self, key: bytes, stored: Stored) -> bool:
        """Whether the user may read this row."""
        if self._collection_of(key.removeprefix(_DROPPED)) or key in self._start_keys:
            return True
        if named := _tenant_in_catalogue(key):
            return self._is_present(named, stored)
        app, has_name, _ = key[len(_NAMES) :].partition(b"\0")
        if not has_name or app.decode(errors="replace") not in self._apps:
            return False
        # What the app declares for all tenants, and the absence of a shared collection with the name (rule 110).
        return key.startswith(upkeep.APPS_WITH_TENANTS) or (key.startswith(_NAMES) and not stored(key))

    def prefix_of_range(self, start: bytes, stored: Stored) -> bytes:
        """Return the prefix within which a range from this key may be read, or b"" if there is none."""
        if tenants.in_catalogue(start).startswith(b"n"):
            names = start[: start.find(b"\0") + 1]
            return names if self.has_key(names, stored) else b""
        return self._collection_of(start)

    def may_follow(self, prefix: bytes, stored: Stored) -> bool:
        """Whether the user may ask for the changes with this prefix. It then gets only those that `shows` accepts."""
        if named := _tenant_in_catalogue(prefix):
            return self._is_present(named, stored)
        return prefix in self._prefixes or bool(self._collection_of(prefix))

    def shows(self, key: bytes, value: object, followed: Container[bytes]) -> bool:
        """Whether the user may get this change with one of the `followed` prefixes.

        In the catalogue, a prefix also selects longer names, and the rows of an earlier tenant of the same name.
        """
        named = _tenant_in_catalogue(key)
        if named is None:
            return bool(self._collection_of(key))
        ids = self.ids_of(*named) if key in followed else ()
        return bool(ids) if value is None else isinstance(value, bytes) and any(one.encode() in value for one in ids)

    def _collection_of(self, key: bytes) -> bytes:
        """Cached results have the tenant's prefix too, but no id of a collection."""
        return collection_ids.id_of(key) if tenants.data_prefix_of(key) in self._prefixes else b""

    def _is_present(self, named: tuple[str, str], stored: Stored) -> bool:
        ids = self.ids_of(*named)
        if not ids:
            return False
        value = stored(tenants.row_key(*named))
        try:
            return value is None or tenants.decode_record(value).id in ids
        except ValueError:
            return False


def tenant_rights(rules: AccessRules, user: str) -> TenantRights:
    """Return the rights of a user on single tenants."""
    return _decoded(rules.tenant_patterns(user))


_decoded: Final = lru_cache(maxsize=1_024)(TenantRights)


def _tenant_in_catalogue(key: bytes) -> tuple[str, str] | None:
    """Return the app and the name of the tenant that has this tenant row or row of a name."""
    rest = tenants.in_catalogue(key)
    try:
        if rest.startswith(tenants.TENANT_ROW):
            named: tuple[str, str] | None = tenants.named_by(key)
        else:
            named = tenants.tenant_of(found[1].decode()) if (found := _OF_NAME.fullmatch(rest)) else None
    except UnicodeDecodeError:
        return None
    return named if named and key.startswith(tenants.catalogue_prefix(tenants.partition_of(*named))) else None


def _hash(app: str, name: str) -> str:
    return blake2b(f"{app}{tenants.SEPARATOR}{name}".encode(), digest_size=_HASH_BYTES).hexdigest()
