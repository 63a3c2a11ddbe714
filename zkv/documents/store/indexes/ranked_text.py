"""The entries of a ranked text index, which order the documents of each word by their score.

The column of the term has one of two forms, and a column with the descending score of the term follows it:

    TERM SPACE ENDING    the word is the term with this ending: "ship ping". The ending is empty for any other word.
    SPELLING !           a second entry for such another word: "happy!" beside "happi "

So most words have one entry, and yet a few ranges of keys have all words with a prefix. No word has a space or a `!`.
"""

from functools import lru_cache
from typing import Final

from zkv.documents.errors import Code
from zkv.documents.meter import each
from zkv.documents.store.indexes.kind import single_value
from zkv.documents.store.indexes.text import TERM
from zkv.documents.store.layout.bson_codec import Document
from zkv.documents.store.layout.collection import Index
from zkv.documents.text.clauses import Clause
from zkv.documents.text.fields import TextFields, vocabulary
from zkv.documents.values import encode_key

SCORE_BYTES: Final = len(encode_key(1.0))
END_OF_TERM: Final = b"\0\0"  # ends an encoded string, and is not within one
_SCORE: Final = ("\0score", True)  # the column; no field of a document can have this name
_KEPT_CHARACTERS: Final = 100  # of a term or a spelling
# A word with a shorter term or a longer ending gets a second entry. That limits the ranges of a prefix.
_TERM_MIN: Final = 3
_ENDING_MAX: Final = 6


def with_score_column(index: Index) -> Index:
    """Return an ordinary index whose `fields` are the columns of this one's entries."""
    after = index.fields.index((TERM, False)) + 1
    fields = (*index.fields[:after], _SCORE, *index.fields[after:])
    return index._replace(fields=fields, kind="", is_multikey=True, array_places=(after - 1, after))


def ranked_entries(index: Index, document: Document) -> set[bytes]:
    """Compute the encoded values of a document's entries. Raises DocumentError."""
    at = index.fields.index((TERM, False))
    others = [
        encode_key(single_value(document, path, Code.CannotBuildIndexKeys), descending=descending)
        for path, descending in index.fields
        if path != TERM
    ]
    before, after = b"".join(others[:at]), b"".join(others[at:])
    scores, words = vocabulary(TextFields(index.options).texts(document))
    return {
        before + column + _encoded_score(scores[term]) + after
        for term, spelling, is_stop_word in each(words)
        if not is_stop_word
        for column in _columns(term[:_KEPT_CHARACTERS], spelling[:_KEPT_CHARACTERS])
    }


def beginnings(clause: Clause) -> list[bytes]:
    """List how the column of the term begins in the entries of the words that a clause selects."""
    found = [] if clause.term is None else [_beginning(f"{clause.term[:_KEPT_CHARACTERS]} ")]
    if clause.spelling is not None:
        word, end = clause.spelling[:_KEPT_CHARACTERS], b"" if clause.is_prefix else END_OF_TERM
        found += [_beginning(word)] if clause.is_prefix else [_beginning(f"{word} "), _beginning(f"{word}!")]
        cuts = range(max(_TERM_MIN, len(word) - _ENDING_MAX), len(word))
        found += [_beginning(f"{word[:cut]} {word[cut:]}") + end for cut in cuts]
    return found


def has_exact_entries(clause: Clause) -> bool:
    """Whether `beginnings` has no other words than those of the clause. Entries keep only the start of a long word."""
    return max(len(clause.term or ""), len(clause.spelling or "")) < _KEPT_CHARACTERS


@lru_cache(maxsize=20_000)
def _columns(term: str, spelling: str) -> tuple[bytes, ...]:
    ending = spelling[len(term) :]
    if spelling == term or (spelling.startswith(term) and len(term) >= _TERM_MIN and len(ending) <= _ENDING_MAX):
        return (encode_key(f"{term} {ending}"),)
    return encode_key(f"{term} "), encode_key(f"{spelling}!")


@lru_cache(maxsize=4_096)
def _encoded_score(score: float) -> bytes:
    return encode_key(score, descending=True)


def _beginning(column: str) -> bytes:
    return encode_key(column).removesuffix(END_OF_TERM)
