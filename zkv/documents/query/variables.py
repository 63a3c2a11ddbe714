"""The variables of expressions in a query that has none."""

from typing import Any, Final

from zkv.documents.errors import Code, DocumentError


class _NoVariables(dict[str, Any]):
    """No variables. An expression that needs the time fails."""

    def get(self, name: str, default: Any = None) -> Any:
        """Return the default."""
        if name == "NOW":
            raise DocumentError("$$NOW is not supported here", Code.NotImplemented)
        return default

    def __missing__(self, name: str) -> Any:
        raise DocumentError("$rand is not supported here", Code.NotImplemented)  # it alone reads a variable like this


NO_VARIABLES: Final = _NoVariables()
