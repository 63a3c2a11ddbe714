"""A view: a name in the catalogue that stands for a pipeline on another collection or view.

It has only its row of the catalogue, which no client caches. So each command sees the present definition.
"""

from collections.abc import Mapping
from typing import Any, Final, NamedTuple

from zkv.documents.errors import Code, DocumentError
from zkv.documents.store.layout.collection import Namespace

VIEW_ON: Final = "viewOn"


class View(NamedTuple):
    """The definition of a MongoDB view.

    `options` has `viewOn`, `pipeline`, and perhaps `collation`. `version` is that of its row in the catalogue, or 0
    before it is stored.
    """

    namespace: Namespace
    options: Mapping[str, Any]
    version: int = 0

    @property
    def source(self) -> Namespace:
        """The name of the collection or view that this view reads."""
        return Namespace(self.namespace.database, self.options[VIEW_ON])

    @property
    def stages(self) -> list[Any]:
        """The stages of the view's pipeline, as a new list."""
        return list(self.options["pipeline"])


class IsView(DocumentError):
    """The catalogue raises this if a name belongs to a view. So only the commands that catch it work on views."""

    advice = "use the collection of the view"

    def __init__(self, view: View) -> None:
        super().__init__(f"Namespace {view.namespace} is a view, not a collection", Code.CommandNotSupportedOnView)
        self.view = view
