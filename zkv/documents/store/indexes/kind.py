"""The interface that each special kind of index implements, such as text or 2dsphere. An ordinary index has no kind."""

from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Any, NamedTuple

from zkv.documents.errors import Code, DocumentError
from zkv.documents.store.layout.bson_codec import Document
from zkv.documents.store.layout.collection import Index
from zkv.documents.values.paths import as_document

Field = tuple[str, bool]  # a column of the entries: its path, and whether it is descending


class Definition(NamedTuple):
    """A checked index specification: the columns of its entries, and its options as `listIndexes` returns them."""

    fields: tuple[Field, ...]
    options: dict[str, Any]


def _paths_of_fields(index: Index) -> Iterable[str]:
    return [path for path, _ in index.fields]


class Kind(NamedTuple):
    """The functions that make up one special kind of index. Its `name` is stored with each index of the kind.

    - `claims`: whether a field of a key pattern, with its value, asks for this kind.
    - `options`: the names of the options that only this kind has.
    - `define`: checks a specification of `createIndexes`. It raises DocumentError.
    - `values`: computes the entries of a document, each with a value for each of the index's `fields`. It raises
      DocumentError.
    - `paths`: the paths that `values` reads of a document, or None if it can read any.
    - `written`: replaces `values` for a write, if a write must refuse more. It also gets the previous document.
    """

    name: str
    claims: Callable[[str, object], bool]
    options: frozenset[str]
    define: Callable[[Mapping[str, Any]], Definition]
    values: Callable[[Index, Document], Sequence[tuple[Any, ...]]]
    paths: Callable[[Index], Iterable[str] | None] = _paths_of_fields
    written: Callable[[Index, Document, Document], Sequence[tuple[Any, ...]]] | None = None


def check_path(path: str) -> None:
    """Raise DocumentError unless an index can have this field."""
    if not path or path.startswith("$") or "" in path.split(".") or path.endswith(".$**"):
        raise DocumentError(f"Index keys cannot have the field {path!r}", Code.CannotCreateIndex)


def ordered_field(path: str, direction: object) -> Field:
    """Check one field of a key pattern, and return its path and whether it is descending. Raises DocumentError.

    A `hashed` field counts as ascending.
    """
    check_path(path)
    if direction == "hashed":
        return path, False  # an ordered index finds equal values, too
    if isinstance(direction, str):
        raise DocumentError(f"Unknown index plugin '{direction}'", Code.CannotCreateIndex)
    if isinstance(direction, bool) or not isinstance(direction, int | float) or not direction:
        what = f"Values in the index key pattern must be 1 or -1, not {direction!r}"
        raise DocumentError(what, Code.CannotCreateIndex)
    return path, direction < 0


def single_value(document: Document, path: str, code: int) -> Any:
    """The value at a path, or None if it is missing. Raises DocumentError with `code` if the path meets an array."""
    value: Any = document
    for name in path.split("."):
        value = (as_document(value) or {}).get(name)
        if isinstance(value, list):
            raise DocumentError(f"the field '{path}' of this index cannot have an array", code)
    return value
