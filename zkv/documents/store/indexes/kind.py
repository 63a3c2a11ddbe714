"""What a kind of index defines, such as text or 2dsphere. An ordinary index has no kind."""

from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Any, NamedTuple

from zkv.documents.errors import Code, DocumentError
from zkv.documents.store.layout.bson_codec import Document
from zkv.documents.store.layout.collection import Index
from zkv.documents.values.paths import as_document

Field = tuple[str, bool]  # a column of the entries: its path, and whether it is descending


class Definition(NamedTuple):
    """`options`: the key and the kind's own options with their defaults, as `listIndexes` returns them."""

    fields: tuple[Field, ...]
    options: dict[str, Any]


def _paths_of_fields(index: Index) -> Iterable[str]:
    return [path for path, _ in index.fields]


class Kind(NamedTuple):
    """A kind of index. Its `name` is stored with each index.

    `claims`: whether a field of a key, with its value, asks for this kind. `options`: the kind's own options.
    `define`: checks a specification of `createIndexes`. `values`: the entries of a document, each with a value for each
    of the index's `fields`. Both raise DocumentError. `paths`: what `values` reads of a document; None: anything.
    `written`: in place of `values` for a write, if that can refuse more. It also gets the document before the write.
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
    """An ascending or descending field of a key. Raises DocumentError."""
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
    """The value of a field that cannot be in an array; None: it is missing. Raises DocumentError with this code."""
    value: Any = document
    for name in path.split("."):
        value = (as_document(value) or {}).get(name)
        if isinstance(value, list):
            raise DocumentError(f"the field '{path}' of this index cannot have an array", code)
    return value
