"""The entries of some indexes depend on the version of a library: Snowball for text, ICU for some collations.

Such an index records the version. A gateway with another one neither reads nor changes its entries: see `renewal`.
"""

from zkv.documents.errors import Code, DocumentError
from zkv.documents.store.collection import Index
from zkv.documents.text import languages


class OtherLibrary(DocumentError):
    """This process cannot compute the entries of an index."""


def own_library(index: Index) -> str:
    """The library and the version with which this process would compute the entries; empty: none is needed.

    Raises DocumentError if it is not installed.
    """
    if index.kind == "text":
        return f"Snowball {languages.stemmers_version()}"
    return ""


def is_readable(index: Index) -> bool:
    """Whether this process computes the same entries as those that the index has."""
    return not index.library or index.library == _installed(index)


def is_outdated(index: Index) -> bool:
    """Whether this process has a newer version of the library than the index."""
    return bool(index.library) and _numbers(_installed(index)) > _numbers(index.library)


def require_readable(index: Index) -> None:
    """Raise OtherLibrary unless this process can change the entries."""
    if not is_readable(index):
        what = f"the index {index.name} needs {index.library}, and this gateway has {_installed(index) or 'none'}"
        remedy = "repeat the write when it is rebuilt" if is_outdated(index) else "install that version"
        raise OtherLibrary(f"{what}; {remedy}", Code.IllegalOperation)


def _installed(index: Index) -> str:
    try:
        return own_library(index)
    except DocumentError:
        return ""


def _numbers(library: str) -> list[int]:
    return [int(part) for part in library.rpartition(" ")[2].split(".") if part.isdecimal()]
