"""The rights of an operation on collections. The catalogue checks them before it returns or changes a collection."""

from typing import Final

from zkv.core.access.rules import Right
from zkv.documents.store.layout.collection import Namespace
from zkv.errors import AccessDeniedError

ALL: Final = "*"  # in place of a collection: all of the database; in place of a database: all documents
ALL_DOCUMENTS: Final = Namespace(ALL, ALL)  # only this object: a client can send the same names


class Authority:
    """Says which rights an operation has on which names. This base class grants none."""

    __slots__ = ()

    def may(self, right: Right, namespace: Namespace) -> bool:
        """Whether the operation has this right on this name. Unlike `require`, it raises no error."""
        return False

    def may_some(self, right: Right, database: str = ALL) -> bool:
        """Whether the operation could have the right on at least one collection of the database, existing or not."""
        return False

    def require(self, right: Right, namespace: Namespace) -> None:
        """Raise AccessDeniedError unless the operation has the right. The error depends only on the name.

        This base class has no rights, so it always raises the error.
        """
        raise AccessDeniedError(f"the operation has no user, so it has no {right} right on {namespace}")

    def require_only(self, right: Right, namespace: Namespace) -> None:
        """Check exactly this right, for a name that the operation mentions but does not open.

        Raises AccessDeniedError. In a command that writes, `require` can demand further rights.
        """
        self.require(right, namespace)


class _AllRights(Authority):
    __slots__ = ()

    def may(self, right: Right, namespace: Namespace) -> bool:
        return True

    def may_some(self, right: Right, database: str = ALL) -> bool:
        return True

    def require(self, right: Right, namespace: Namespace) -> None:
        pass


class StandIn(Authority):
    """The rights of `authority`, except that `temporary` has the rights of `target`, which it is going to replace."""

    __slots__ = ("_authority", "_names")

    def __init__(self, authority: Authority, temporary: Namespace, target: Namespace) -> None:
        self._authority = authority
        self._names = {temporary: target}

    def may(self, right: Right, namespace: Namespace) -> bool:
        """Whether the wrapped authority has the right, on the target if this is the temporary name."""
        return self._authority.may(right, self._names.get(namespace, namespace))

    def may_some(self, right: Right, database: str = ALL) -> bool:
        """Whether the wrapped authority could have the right on any collection of the database."""
        return self._authority.may_some(right, database)

    def require(self, right: Right, namespace: Namespace) -> None:
        """Raise AccessDeniedError unless the right is granted, on the target if this is the temporary name."""
        self._authority.require(right, self._names.get(namespace, namespace))

    def require_only(self, right: Right, namespace: Namespace) -> None:
        """Check exactly this right with the wrapped authority, on the target if this is the temporary name."""
        self._authority.require_only(right, self._names.get(namespace, namespace))


NO_RIGHTS: Final = Authority()
ALL_RIGHTS: Final[Authority] = _AllRights()  # for background work, and for clients whose rights the nodes check
