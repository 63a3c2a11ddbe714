"""Keeps a gateway from using an index whose entries another version of a library has computed.

The entries of a text index depend on Snowball, and those of an index with a collation on ICU or the built-in table.
Such an index records the version. A gateway with another version neither reads nor changes its entries;
`index_builds.rebuilds` rebuilds the index.

An approximate index has the keys of `collation.approximate_keys`, and records no version. All gateways can
maintain its entries, but no query uses them to compare strings, and a unique one takes no new string.

The version also names the form of a text index. So a process that does not know a form leaves it alone (rule 119).
"""

from collections.abc import Mapping
from typing import Any, Final

from zkv.core.protocol.new_forms import SEARCH_WORDS
from zkv.documents.collation import icu, parse_collation, table
from zkv.documents.errors import Code, DocumentError
from zkv.documents.store.layout.collection import ID_INDEX, Index
from zkv.documents.text import languages

# A form of text indexes precedes the library. The error of a process without that form asks for both.
_RANKED: Final = "zkv 0.9.0 and "
_WITH_OWN_WORDS: Final = "zkv 0.10.0 and "


class OtherLibrary(DocumentError):
    """This process cannot compute the entries of an index."""


def own_library(index: Index) -> str:
    """The library and version with which this process would compute the entries, or "" if they need none.

    Raises DocumentError if the library is not installed.
    """
    if index.kind == "text":
        return f"{_form_of(index)}Snowball {languages.stemmers_version()}"
    if (collation := index.declared_collation) is None:
        return ""
    return f"ICU {icu.version()}" if collation.of_icu else table.VERSION


def is_ranked(index: Index) -> bool:
    """Whether this is a text index with the entries of `indexes.ranked_text`."""
    return index.library.startswith((_WITH_OWN_WORDS, _RANKED))


def has_own_words(index: Index) -> bool:
    """Whether `search` uses its own rule for words under this text index. Under a unique one, it reads no entries."""
    return index.library.startswith(_WITH_OWN_WORDS) or index.is_unique


def in_best_form(index: Index, finished: int) -> Index:
    """Return the definition for a build in a cluster with this finished protocol. Only a text index can change.

    A unique one stays plain, because it needs equal entries for equal terms.
    """
    if index.kind != "text" or has_own_words(index):
        return index
    form = _WITH_OWN_WORDS if SEARCH_WORDS.is_allowed(finished) else _RANKED
    return index._replace(library=form + index.library.removeprefix(_RANKED))


def awaits_form(index: Index, finished: int) -> bool:
    """Whether this process can rebuild the index in a better form, and no such rebuild has failed."""
    return in_best_form(index, finished) != index and is_readable(index) and not index.failed_renewal


def needs_table(index: Index) -> bool:
    """Whether the entries depend on the built-in table."""
    return index.library == table.VERSION


def id_index(options: Mapping[str, Any], number: int) -> list[Index]:
    """Define the unique index of `_id` that a new collection needs if it has a default collation.

    Returns an empty list for any other collection. Raises DocumentError.
    """
    if parse_collation(options.get("collation")) is None:
        return []
    own = {"key": {"_id": 1}, "unique": True, "collation": options["collation"]}
    index = Index(number, ID_INDEX, (("_id", False),), own)
    return [index._replace(library=own_library(index))]


def for_new_collection(index: Index) -> Index:
    """Return the definition for an empty copy of the index. It has no failed rebuild, and exact keys if it can."""
    return index._replace(failed_renewal=(), library=_installed(index) if index.is_approximate else index.library)


def is_readable(index: Index) -> bool:
    """Whether this process computes the entries as the index's library version does, or they need no library."""
    recorded = index.library
    if index.kind == "text":
        name, _, version = recorded.rpartition(" ")
        recorded = f"{name} {languages.first_version(version)}"
    return not index.library or recorded == _installed(index)


def is_outdated(index: Index) -> bool:
    """Whether to rebuild the index: this process has a newer library than the index and than any failed rebuild."""
    tried = index.failed_renewal[0] if index.failed_renewal else index.library
    return bool(index.library or index.is_approximate) and _numbers(_installed(index)) > _numbers(tried)


def require_readable(index: Index) -> None:
    """Raise OtherLibrary if the index's entries need a library version that this process does not have."""
    if not is_readable(index):
        what = f"the index {index.name} needs {index.library}, and this gateway has {_installed(index) or 'none'}"
        raise OtherLibrary(f"{what}; {_remedy(index)}", Code.IllegalOperation)


def inexact_rule(index: Index) -> DocumentError:
    """Build the error for a write that gives an approximate unique index a new string."""
    what = f"the document was not stored, because the index {index.name} cannot tell whether a string is a duplicate"
    return DocumentError(f"{what} until it is rebuilt; {_remedy(index)}", Code.IllegalOperation)


def failure_of(library: str, error: str) -> str:
    """Phrase the failed rebuild of an index for a message."""
    return f"its rebuild with {library} failed: {error}"


def warning_of(index: Index) -> str:
    """Return the warning of `validate` for an index that is approximate or whose rebuild has failed, or else ""."""
    if not (index.is_approximate or index.failed_renewal):
        return ""
    if index.kind == "text" and is_readable(index):
        remedy = "correct or delete these documents, then run collMod on the collection"
        return f"the text index {index.name} keeps an older form; {failure_of(*index.failed_renewal)}; {remedy}"
    return f"the index {index.name} serves no comparison of strings; {_remedy(index)}"


def _form_of(index: Index) -> str:
    return next(filter(index.library.startswith, (_WITH_OWN_WORDS, _RANKED)), "")


def _remedy(index: Index) -> str:
    if is_outdated(index) and not index.is_approximate:
        return "repeat the write when it is rebuilt"
    if is_outdated(index):
        return "a MongoDB gateway rebuilds it" + (", and so does `zkv migrate` for an app" if index.is_unique else "")
    if not index.failed_renewal:
        return "install ICU" if index.is_approximate else "install that version"
    if index.is_approximate and index.is_unique:
        remedy = "delete the duplicates, then run collMod on the collection, or `zkv migrate` for an app"
    elif index.is_approximate:
        remedy = "correct or delete these documents, then run collMod on the collection"
    elif index.name == ID_INDEX:
        remedy = "copy the documents without the duplicates to a new collection"
    else:
        remedy = "drop the index, correct or delete these documents, and create it again"
    return f"{failure_of(*index.failed_renewal)}; {remedy}"


def _installed(index: Index) -> str:
    try:
        return own_library(index)
    except DocumentError:
        return ""


def _numbers(library: str) -> list[int]:
    return [int(part) for part in library.rpartition(" ")[2].split(".") if part.isdecimal()]
