"""Decides which names a database or a collection can have, and which are reserved for temporary collections."""

import re
from typing import Final

from zkv.core.formats import tenants
from zkv.documents.errors import Code, DocumentError
from zkv.documents.store.layout import limits
from zkv.documents.store.layout.collection import Namespace

TEMPORARY: Final = "tmp.out."  # and 24 hexadecimal digits: the results of `$out`, until they get the name of its target
_TEMPORARY_NAME: Final = re.compile(re.escape(TEMPORARY) + "[0-9a-f]{24}")
_DATABASE_FORBIDDEN: Final = frozenset('/\\. "$*<>:|?\0')


def is_temporary(namespace: Namespace) -> bool:
    """Whether this name is reserved for the temporary collection in which `$out` collects its results."""
    return _TEMPORARY_NAME.fullmatch(namespace.collection) is not None


def check_new_name(namespace: Namespace) -> None:
    """Raise DocumentError unless a client can create this name."""
    check_name(namespace)
    if is_temporary(namespace):
        raise DocumentError(f"the name {namespace} is reserved for $out", Code.InvalidNamespace)


def check_name(namespace: Namespace) -> None:
    """Raise DocumentError unless a collection can have this name. The name of a tenant adds nothing to its length."""
    database, name = namespace
    check_database(database)
    is_valid = name and "\0" not in name and "$" not in name and not name.startswith(".") and not name.endswith(".")
    if not is_valid or len(f"{tenants.app_of_database(database)}.{name}".encode()) > limits.NAMESPACE_BYTES_MAX:
        raise DocumentError(f"Invalid collection name: {name[: limits.NAMESPACE_BYTES_MAX]!r}", Code.InvalidNamespace)


def check_database(database: str) -> None:
    """Raise DocumentError unless a database can have this name."""
    if tenants.tenant_of(database) is not None:
        return
    if not database or len(database.encode()) > limits.DATABASE_BYTES_MAX or _DATABASE_FORBIDDEN.intersection(database):
        raise DocumentError(f"Invalid database name: {database[: limits.NAMESPACE_BYTES_MAX]!r}", Code.InvalidNamespace)
