"""The entries of some indexes depend on the version of a library: Snowball for text, ICU for some collations.

Such an index records the version. A gateway with another one neither reads nor changes its entries: see `renewal`.
"""

from collections.abc import Mapping
from typing import Any

from zkv.documents.collation import icu, parse_collation
from zkv.documents.errors import Code, DocumentError
from zkv.documents.store.layout.collection import ID_INDEX, Index
from zkv.documents.text import languages


class OtherLibrary(DocumentError):
    """This process cannot compute the entries of an index."""


def own_library(index: Index) -> str:
    """The library and the version with which this process would compute the entries; empty: none is needed.

    Raises DocumentError if it is not installed.
    """
    if index.kind == "text":
        return f"Snowball {languages.stemmers_version()}"
    given = index.options.get("collation")
    if index.library or (given and (collation := parse_collation(given)) is not None and collation.of_icu):
        return f"ICU {icu.version()}"
    return ""


def id_index(options: Mapping[str, Any], number: int) -> list[Index]:
    """For a new collection with a default collation: the index that keeps `_id` unique in it. Raises DocumentError."""
    if parse_collation(options.get("collation")) is None:
        return []
    own = {"key": {"_id": 1}, "unique": True, "collation": options["collation"]}
    index = Index(number, ID_INDEX, (("_id", False),), own)
    return [index._replace(library=own_library(index))]


def is_readable(index: Index) -> bool:
    """Whether this process computes the same entries as those that the index has."""
    return not index.library or index.library == _installed(index)


def is_outdated(index: Index) -> bool:
    """Whether this process has a newer version of the library than the index, and than its failed renewal."""
    tried = index.failed_renewal[0] if index.failed_renewal else index.library
    return bool(index.library) and _numbers(_installed(index)) > _numbers(tried)


def require_readable(index: Index) -> None:
    """Raise OtherLibrary unless this process can change the entries."""
    if not is_readable(index):
        what = f"the index {index.name} needs {index.library}, and this gateway has {_installed(index) or 'none'}"
        raise OtherLibrary(f"{what}; {_remedy(index)}", Code.IllegalOperation)


def _remedy(index: Index) -> str:
    if is_outdated(index):
        return "repeat the write when it is rebuilt"
    if not index.failed_renewal:
        return "install that version"
    library, error = index.failed_renewal
    remedy = "drop the index, correct or delete these documents, and create it again"
    if index.name == ID_INDEX:
        remedy = "copy the documents without the duplicates to a new collection"
    return f"its rebuild with {library} failed: {error}; {remedy}"


def _installed(index: Index) -> str:
    try:
        return own_library(index)
    except DocumentError:
        return ""


def _numbers(library: str) -> list[int]:
    return [int(part) for part in library.rpartition(" ")[2].split(".") if part.isdecimal()]
