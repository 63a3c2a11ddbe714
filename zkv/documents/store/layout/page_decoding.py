"""Decodes the documents of a page for a caller that uses only some paths of them.

Small documents are decoded together, in one call of `bson`. That is quicker than to skip fields in Python, unless the
unused fields are large objects or arrays. Then these are cut out first.
"""

import re
from collections.abc import Iterable, Iterator, Sequence
from itertools import chain, compress
from typing import Final

from zkv.documents.meter import tick, ticking
from zkv.documents.query import Filter
from zkv.documents.query.used_paths import Paths
from zkv.documents.store.layout.bson_codec import ARRAY_TYPE, OBJECT_TYPE, Document, decode, decode_joined, enclosed
from zkv.documents.store.layout.bson_pieces import value_end
from zkv.documents.store.layout.exact_bson import TOGETHER_BYTES, exact_documents, exact_form
from zkv.documents.store.layout.pages import Page, as_page
from zkv.documents.store.layout.stored_documents import Stored

_PART_DOCUMENTS: Final = 64  # between two ticks
_FIELD_BYTES: Final = 48  # `bson` decodes so much of an object or array while Python skips one field
_CUT_BYTES_MIN: Final = 8 * _FIELD_BYTES  # a smaller document is not looked at
_CUT_FIELDS_MAX: Final = 100  # a document with more is decoded whole
_PATHS_MAX: Final = 6  # with more, encoding the documents again is quicker than a search for each name
# The types whose values can change by decoding, or contain such values. See `exact_bson`.
_CHANGING_TYPES: Final = rb"[\x03-\x06\x0b-\x0f]"


def decoded_page(page: Sequence[Stored], paths: Paths) -> Iterator[Document]:
    """Yield the decoded form of each document. Fields that none of the `paths` needs can be left out."""
    return chain.from_iterable(
        part.documents or _decoded(part, _cut(part.contents, paths)) for part in _parts(as_page(page))
    )


def exact_page(page: Sequence[Stored], paths: Paths = None) -> Iterator[Document]:
    """Yield each document in a form that is exact at these `paths`; see `exact_bson`. Other fields can be left out.

    The paths are read as in expressions, where a number is a field name and never a position in an array.
    """
    return chain.from_iterable(_exact(part, paths) for part in _parts(as_page(page)))


def matching(found: Sequence[Stored], filter: Filter, paths: Paths) -> Page:
    """Return the documents that match the filter, which reads only these `paths`.

    If the matches were decoded whole, the page keeps their decoded forms, so that the caller need not decode them
    again.
    """
    page = as_page(found)
    passes: list[bool] = []
    kept: list[Document] = []
    for part in _parts(page):
        cut = None if part.documents or filter.tests_types else _cut(part.contents, paths)
        documents = part.documents or list(_decoded(part, cut))
        test = filter.matches if filter.for_page is None else filter.for_page(documents)
        if test is None and cut:
            cut, documents = None, list(_decoded(part, None))
        tested = map(exact_form, documents, part.contents) if filter.tests_types else documents
        matched = list(map(test or filter.matches, tested))
        passes += matched
        kept += () if cut else compress(documents, matched)
    return page.only(passes, kept if len(kept) == sum(passes) else ())


def _parts(page: Page) -> Iterator[Page]:
    for start in range(0, len(page), _PART_DOCUMENTS):
        tick()
        yield page[start : start + _PART_DOCUMENTS]


def _decoded(part: Page, cut: Sequence[bytes] | None) -> Iterable[Document]:
    contents = cut or part.contents
    is_small = sum(map(len, contents)) <= TOGETHER_BYTES
    return decode_joined(b"".join(contents)) if is_small else map(ticking(decode), contents)


def _exact(part: Page, paths: Paths) -> Iterable[Document]:
    contents = part.contents if part.documents else _cut(part.contents, paths) or part.contents
    if paths is not None and len(paths) <= _PATHS_MAX and sum(map(len, contents)) <= TOGETHER_BYTES:
        joined = b"".join(contents)
        if not any(_can_change(joined, path) for path in paths):
            return part.documents or decode_joined(joined)
    return map(exact_form, part.documents, contents) if part.documents else exact_documents(contents)


def _can_change(contents: bytes, path: str) -> bool:
    """Whether this BSON may have a value at the path that ordinary decoding changes.

    It only searches the bytes, so it can return True without such a value.
    """
    _, dot, last = path.rpartition(".")
    if len(last) > _FIELD_BYTES or (dot and b"$ref\0" in contents):  # a long pattern is slow to compile
        return True
    name = re.escape(_encoded(last) + b"\0")
    return re.search(b"%b(?<=%b%b)" % (name, _CHANGING_TYPES, name), contents) is not None


def _cut(contents: Sequence[bytes], paths: Paths) -> list[bytes] | None:
    """Return the documents without the top-level fields that no path needs.

    Returns None if all paths are needed, or if cutting saves no work for the first document, which stands for all.
    """
    if paths is None or len(contents[0]) < _CUT_BYTES_MIN or len(paths) > _CUT_FIELDS_MAX:
        return None
    names = {_encoded(path.partition(".")[0]) for path in paths}
    first, gain = _only(contents[0], names)
    return [first, *[_only(content, names)[0] for content in contents[1:]]] if gain > 0 else None


def _only(content: bytes, names: set[bytes]) -> tuple[bytes, int]:
    """Reduce valid BSON to the fields with these names, and estimate the gain.

    The gain is the bytes that need no decoding, less the cost of finding them. A document with many fields stays whole.
    """
    kept: list[bytes] = []
    position, gain = 4, 0
    for count in range(_CUT_FIELDS_MAX):
        if not (kind := content[position]):
            return enclosed(b"".join(kept)), gain - count * _FIELD_BYTES
        start = content.index(0, position + 1) + 1
        end = value_end(content, kind, start)
        if content[position + 1 : start - 1] in names:
            kept.append(content[position:end])
        elif kind in (OBJECT_TYPE, ARRAY_TYPE):
            gain += end - start
        position = end
    return content, 0


def _encoded(name: str) -> bytes:
    return name.encode(errors="surrogatepass")
