"""The final order of a search: among its best results by score, the closest to the typed text come first."""

from collections.abc import Sequence
from typing import Final

from zkv.documents.meter import tick
from zkv.documents.search.letters import folded, kinds
from zkv.documents.search.table import DIGIT, JOINER, SEPARATOR, SIGN, UNSPACED

REORDERED: Final = 100  # the best results by score

_OPENING: Final = "\"'(\xa1\xbf\u201c\u201e\xab"  # the punctuation of a sentence is no part of a code
_CLOSING: Final = "\"').,;:!?\u201c\u201d\xbb\u3001\u3002"
_OF_CODES: Final = frozenset((DIGIT, JOINER, SEPARATOR, SIGN))
_APART: Final = ("", SEPARATOR, JOINER, SIGN, UNSPACED)  # the kinds that continue no word


def codes_of(typed: str) -> list[str]:
    """Return what was typed with signs or digits, such as `c#` and `3.2.1`."""
    pieces = [one.lstrip(_OPENING).rstrip(_CLOSING) for one in folded(typed).split()]
    return sorted({one for one in pieces if not _OF_CODES.isdisjoint(kinds(one))})


def distance(line: str, codes: Sequence[str], sequences: Sequence[str]) -> int:
    """Return 0 if a document's `line` has all codes, and the words as one of the sequences. A code counts more."""
    missing = sum([not _has_code(line, code) for code in codes]) if codes else 0
    return 2 * missing + (not any(map(line.__contains__, sequences)))


def _has_code(line: str, code: str) -> bool:
    """Whether the line has the code, and not only as a part of a longer one, as `3.2` is of `3.2.1`."""
    start = line.find(code, line.rindex("\t"))
    while start >= 0:
        tick()
        end = start + len(code)
        if _ends(code[-1], line[end : end + 2]) and _ends(code[0], line[start - 2 : start][::-1]):
            return True
        start = line.find(code, start + 1)
    return False


def _ends(edge: str, beyond: str) -> bool:
    """Whether a code ends at the character `edge`, given the next two characters on that side."""
    return kinds(edge) in _APART or kinds(beyond[1:] if beyond[:1] in ".-" else beyond[0]) in _APART
