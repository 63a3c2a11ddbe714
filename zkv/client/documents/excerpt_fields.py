"""Takes the texts for excerpts from a result itself, so an excerpt shows nothing that the result hides."""

from collections.abc import Container, Iterator, Mapping, Sequence
from enum import Enum
from typing import Any

from zkv.core.client.steps import Steps
from zkv.documents.errors import Code, DocumentError
from zkv.documents.methods import CollectionMethods
from zkv.documents.search.excerpts import ExcerptPiece, Excerpts
from zkv.documents.search.typed import TypedText
from zkv.documents.text.fields import TextFields


class ExcerptFields:
    """The arguments of `with_excerpts`. Once `use_index_of` has run, `of` makes the excerpts of a result."""

    def __init__(self, text: str, paths: Sequence[str], length: int) -> None:
        if not paths or not all(isinstance(path, str) and path for path in paths):
            raise DocumentError('`with_excerpts` needs the names of fields, as in `with_excerpts("subject", "body")`')
        if type(length) is not int or length < 1:
            raise DocumentError(f"the length of an excerpt must be a whole number from 1 on, not {length!r}")
        self._text, self._paths, self._length = text, paths, length
        self._bound: tuple[TextFields, Excerpts] | None = None

    def use_index_of(self, methods: CollectionMethods) -> Steps[None]:
        """Read the language of the text index, which decides the stems. A missing collection has no results."""
        try:
            indexes = yield from methods.index_information()
        except DocumentError as error:
            if error.code != Code.NamespaceNotFound:
                raise
            return
        for fields in [TextFields(one) for one in indexes.values() if "weights" in one]:
            self._bound = fields, Excerpts(TypedText(self._text, fields.language), self._length)

    def of(self, result: object, document: Mapping[str, Any]) -> dict[str, list[ExcerptPiece]]:
        """Return the excerpt of each field of a result, which was read from this document. Raises DocumentError."""
        if self._bound is None:
            raise DocumentError("the text index was dropped during the search; create it again", Code.IndexNotFound)
        fields, excerpts = self._bound
        language, indexed = fields.language_of(document), {text.content for text in fields.texts(document)}
        return {path: excerpts.of(_texts(result, path.split("."), indexed), language) for path in self._paths}


def _texts(value: object, path: Sequence[str], indexed: Container[str]) -> Iterator[str]:
    """Yield the texts at a path. Another value, such as a URL, counts if it prints as one of the `indexed` texts."""
    value = getattr(value, "root", None) if getattr(value, "__pydantic_root_model__", False) else value
    if isinstance(value, list | tuple | set | frozenset) and not (path and hasattr(value, "_fields")):
        for item in value:
            yield from _texts(item, path, indexed)
    elif not path:
        plain = value.value if isinstance(value, Enum) else value
        yield from [str(plain)] if isinstance(plain, str) or (plain is not None and str(plain) in indexed) else ()
    elif isinstance(value, Mapping):
        yield from _texts(value.get(path[0]), path[1:], indexed)
    else:
        yield from _texts(getattr(value, path[0], None), path[1:], indexed)
