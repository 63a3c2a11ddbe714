"""A view: a name in the catalogue that stands for a pipeline on another collection or view.

It has only its row of the catalogue, which no client caches. So each command sees the present definition.
"""

from collections.abc import Mapping
from typing import Any, Final, NamedTuple

from zkv.documents.errors import Code, DocumentError
from zkv.documents.store.layout.collection import Namespace

VIEW_ON: Final = "viewOn"


class View(NamedTuple):
    """`options`: `viewOn`, `pipeline`, and maybe `collation`. `version`: that of its row; 0: it has none yet."""

    namespace: Namespace
    options: Mapping[str, Any]
    version: int = 0

    @property
    def source(self) -> Namespace:
        """The collection or view that it reads."""
        return Namespace(self.namespace.database, self.options[VIEW_ON])

    @property
    def stages(self) -> list[Any]:
        """Its pipeline."""
        return list(self.options["pipeline"])


class IsView(DocumentError):
    """The catalogue raises it in place of a collection. So only commands that catch it work on views."""

    advice = "use the collection of the view"

    def __init__(self, view: View) -> None:
        super().__init__(f"Namespace {view.namespace} is a view, not a collection", Code.CommandNotSupportedOnView)
        self.view = view
