"""Decodes the documents of a page for a caller that uses only some paths of them.

The unused fields are cut out first, if that saves work: see `field_cutting`. Small documents are then decoded together,
in one call of `bson`.
"""

import re
from collections.abc import Iterable, Iterator, Sequence
from itertools import chain, compress
from typing import Final

from zkv.documents.meter import tick, ticking
from zkv.documents.query import Filter
from zkv.documents.query.used_paths import Paths
from zkv.documents.store.layout import field_cutting
from zkv.documents.store.layout.bson_codec import Document, decode, decode_joined
from zkv.documents.store.layout.exact_bson import TOGETHER_BYTES, exact_documents, exact_form
from zkv.documents.store.layout.pages import Page, Reduced, as_page
from zkv.documents.store.layout.stored_documents import Stored

_PART_DOCUMENTS: Final = 64  # between two ticks; twice as many if they are small
_MODELS_MAX: Final = 128  # a longer page keeps no decoded documents for models
_WHOLE_BYTES_MAX: Final = 1_024  # on average; the filter of models does not decode larger documents whole
_NAME_MAX: Final = 48  # a longer pattern is slow to compile
_PATHS_MAX: Final = 6  # with more, encoding the documents again is quicker than a search for each name
# The types whose values can change by decoding, or contain such values. See `exact_bson`.
_CHANGING_TYPES: Final = rb"[\x03-\x06\x0b-\x0f]"


def decoded_page(page: Sequence[Stored], paths: Paths) -> Iterator[Document]:
    """Yield the decoded form of each document. Fields that none of the `paths` needs can be left out."""
    parts = (_reduced(part, paths) for part in _parts(as_page(page)))
    return chain.from_iterable(documents or _decoded(contents) for contents, documents in parts)


def exact_page(page: Sequence[Stored], paths: Paths = None) -> Iterator[Document]:
    """Yield each document in a form that is exact at these `paths`; see `exact_bson`. Other fields can be left out.

    The paths are read as in expressions, where a number is a field name and never a position in an array.
    """
    return chain.from_iterable(_exact_at(*_reduced(part, paths), paths) for part in _parts(as_page(page)))


def exact_fields(page: Sequence[Stored], paths: Paths) -> Iterator[Document]:
    """Yield each document as `exact_page` does, but exact in the order and all contents of the fields that it has."""
    return chain.from_iterable(_exact(*_reduced(part, paths)) for part in _parts(as_page(page)))


def matching(found: Sequence[Stored], filter: Filter, paths: Paths, *, keeps_decoded: bool = True) -> Page:
    """Return the documents that match the filter, which reads none but these `paths`.

    With `keeps_decoded`, the page has what was decoded of the matches, whole or at these paths, so the caller need not
    decode it again.
    """
    page = as_page(found)
    passes: list[bool] = []
    kept: list[Document] = []
    kept_contents: list[bytes] = []
    is_whole = True
    for part in _parts(page):
        cut = None if part.documents or filter.tests_types else _cut(part.contents, paths)
        documents = part.documents or list(_decoded(cut or part.contents))
        test = filter.matches if filter.for_page is None else filter.for_page(documents)
        if test is None and cut:
            cut, documents = None, list(_decoded(part.contents))
        tested = map(exact_form, documents, part.contents) if filter.tests_types else documents
        matched = list(map(test or filter.matches, tested))
        passes += matched
        if keeps_decoded:
            kept += compress(documents, matched)
            kept_contents += compress(cut or part.contents, matched)
            is_whole = is_whole and not cut
    if is_whole or paths is None:
        return page.only(passes, kept)
    return page.only(passes, reduced=Reduced(paths, kept_contents, kept))


def matching_models(found: Sequence[Stored], filter: Filter, paths: Paths, *, returns_most: bool) -> Page:
    """Do what `matching` does, for a caller that makes a model of each match, and then drops its document.

    The decoded documents of a long page would outlive the young garbage collections, and so cause full ones.
    """
    page = as_page(found)
    if len(page) > _MODELS_MAX:
        return matching(page, filter, paths, keeps_decoded=False)
    is_whole = returns_most and sum(map(len, page.contents)) <= _WHOLE_BYTES_MAX * len(page)
    return matching(page, filter, None if is_whole else paths)


def _parts(page: Page) -> Iterator[Page]:
    count = _PART_DOCUMENTS
    if len(page) > count and max(map(len, page.contents)) * 2 * count <= TOGETHER_BYTES:
        count *= 2
    for start in range(0, len(page), count):
        tick()
        yield page[start : start + count]


def _reduced(part: Page, paths: Paths) -> tuple[Sequence[bytes], Sequence[Document]]:
    """Return BSON that has what the paths need of each document, and its decoded forms if these are known."""
    if part.documents:
        return part.contents, part.documents
    if part.reduced is not None and paths is not None and paths <= part.reduced.paths:
        return part.reduced.contents, part.reduced.documents
    return _cut(part.contents, paths) or part.contents, ()


def _decoded(contents: Sequence[bytes]) -> Iterable[Document]:
    is_small = sum(map(len, contents)) <= TOGETHER_BYTES
    return decode_joined(b"".join(contents)) if is_small else map(ticking(decode), contents)


def _exact_at(contents: Sequence[bytes], documents: Sequence[Document], paths: Paths) -> Iterable[Document]:
    if paths is not None and len(paths) <= _PATHS_MAX and sum(map(len, contents)) <= TOGETHER_BYTES:
        joined = b"".join(contents)
        if not any(_can_change(joined, path) for path in paths):
            return documents or decode_joined(joined)
    return _exact(contents, documents)


def _exact(contents: Sequence[bytes], documents: Sequence[Document]) -> Iterable[Document]:
    return map(exact_form, documents, contents) if documents else exact_documents(contents)


def _can_change(contents: bytes, path: str) -> bool:
    """Whether this BSON may have a value at the path that ordinary decoding changes.

    It only searches the bytes, so it can return True without such a value.
    """
    _, dot, last = path.rpartition(".")
    if len(last) > _NAME_MAX or (dot and b"$ref\0" in contents):
        return True
    name = re.escape(_encoded(last) + b"\0")
    return re.search(b"%b(?<=%b%b)" % (name, _CHANGING_TYPES, name), contents) is not None


def _cut(contents: Sequence[bytes], paths: Paths) -> list[bytes] | None:
    """Return the documents with the top-level fields that the paths need, or None if all of them stay whole."""
    if paths is None or len(paths) > field_cutting.FIELDS_MAX:
        return None
    return field_cutting.cut(contents, {_encoded(path.partition(".")[0]) for path in paths})


def _encoded(name: str) -> bytes:
    return name.encode(errors="surrogatepass")
