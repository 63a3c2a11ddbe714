"""What an operation may open. The catalogue asks before it gives out a collection, or changes one."""

from typing import Final

from zkv.core.access.rules import Right
from zkv.documents.store.layout.collection import Namespace
from zkv.errors import AccessDeniedError

ALL: Final = "*"  # in place of a collection: all of the database; in place of a database: all documents
ALL_DOCUMENTS: Final = Namespace(ALL, ALL)  # only this object: a client can send the same names


class Authority:
    """The rights of an operation. This class has none."""

    __slots__ = ()

    def may(self, right: Right, namespace: Namespace) -> bool:
        """Whether the operation has the right."""
        return False

    def may_some(self, right: Right, database: str = ALL) -> bool:
        """Whether a collection of the database can have a name on which the operation has the right."""
        return False

    def require(self, right: Right, namespace: Namespace) -> None:
        """Raise AccessDeniedError unless the operation has the right. The error depends only on the name."""
        raise AccessDeniedError(f"the operation has no user, so it has no {right} right on {namespace}")

    def require_only(self, right: Right, namespace: Namespace) -> None:
        """The same for a name that the operation does not open. For a command that writes, `require` asks for more."""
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
    """The rights of `authority`. Those on `temporary` are the ones on `target`, which it is going to replace."""

    __slots__ = ("_authority", "_names")

    def __init__(self, authority: Authority, temporary: Namespace, target: Namespace) -> None:
        self._authority = authority
        self._names = {temporary: target}

    def may(self, right: Right, namespace: Namespace) -> bool:
        """See Authority."""
        return self._authority.may(right, self._names.get(namespace, namespace))

    def may_some(self, right: Right, database: str = ALL) -> bool:
        """See Authority."""
        return self._authority.may_some(right, database)

    def require(self, right: Right, namespace: Namespace) -> None:
        """See Authority."""
        self._authority.require(right, self._names.get(namespace, namespace))

    def require_only(self, right: Right, namespace: Namespace) -> None:
        """See Authority."""
        self._authority.require_only(right, self._names.get(namespace, namespace))


NO_RIGHTS: Final = Authority()
ALL_RIGHTS: Final[Authority] = _AllRights()  # for background work, and for clients whose rights the nodes check
