"""The empty set of variables, for places where expressions may use neither `$$NOW` nor `$rand`."""

from typing import Any, Final

from zkv.documents.errors import Code, DocumentError


class _NoVariables(dict[str, Any]):
    """An empty dict of variables that raises DocumentError if an expression asks for `$$NOW` or `$rand`."""

    def get(self, name: str, default: Any = None) -> Any:
        """Return `default`, since no variable is defined. Asking for `NOW` raises DocumentError."""
        if name == "NOW":
            raise DocumentError("$$NOW is not supported here", Code.NotImplemented)
        return default

    def __missing__(self, name: str) -> Any:
        raise DocumentError("$rand is not supported here", Code.NotImplemented)  # it alone reads a variable like this


NO_VARIABLES: Final = _NoVariables()
