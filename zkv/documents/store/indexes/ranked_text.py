"""The entries of a ranked text index, which order the documents of each word by their score.

The column of the term has one of two forms, and a column with the descending score of the term follows it:

    TERM SPACE ENDING    the word is the term with this ending: "ship ping". The ending is empty for any other word.
    SPELLING !           a second entry for such another word: "happy!" beside "happi "

So most words have one entry, and yet a few ranges of keys have all words with a prefix.

`$text` reads only the first form. If `search` has its own words, both share it where they give a term the same score.
A stop word of `search` has only the second form, and the other terms have one of these:

    TERM "               a term of `search`; each other spelling of it has the second form
    # TERM SPACE         a term of `$text`

No word has a space or one of these signs.
"""

from collections.abc import Sequence
from functools import lru_cache
from typing import Final

from zkv.documents.errors import Code
from zkv.documents.meter import each
from zkv.documents.search.vocabulary import read_texts, scores_of_text
from zkv.documents.search.words import STOP
from zkv.documents.store.catalogue.index_library_versions import has_own_words
from zkv.documents.store.indexes.kind import single_value
from zkv.documents.store.indexes.text import TERM
from zkv.documents.store.layout.bson_codec import Document
from zkv.documents.store.layout.collection import Index
from zkv.documents.text.clauses import Clause
from zkv.documents.text.fields import Text, TextFields, vocabulary
from zkv.documents.text.search import TextSearch
from zkv.documents.text.words import Word
from zkv.documents.values import encode_key

SCORE_BYTES: Final = len(encode_key(1.0))
END_OF_TERM: Final = b"\0\0"  # ends an encoded string, and is not within one
_SCORE: Final = ("\0score", True)  # the column; no field of a document can have this name
_KEPT_CHARACTERS: Final = 100  # of a term or a spelling
# A word with a shorter term or a longer ending gets a second entry. That limits the ranges of a prefix.
_TERM_MIN: Final = 3
_ENDING_MAX: Final = 6
_Scored = tuple[tuple[bytes, ...], float]  # the columns of a word's entries, and its score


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
    texts = list(TextFields(index.options).texts(document))
    found = _of_both_rules(texts) if has_own_words(index) else _of_one_rule(texts)
    return {before + column + _encoded_score(score) + after for columns, score in each(found) for column in columns}


def beginnings(clause: Clause, index: Index, search: TextSearch) -> list[bytes]:
    """List how the column of the term begins in the entries of the words that a clause of this search selects."""
    found: list[bytes] = []
    signs = ' "' if search.has_own_words else " "
    for one in clause.alternatives:
        if one.term is not None and not one.term.endswith(STOP):
            term = one.term[:_KEPT_CHARACTERS]
            found += [_beginning(term + sign) for sign in signs]
            found += [_beginning(f"#{term} ")] if has_own_words(index) and not search.has_own_words else []
        if one.spelling is not None:
            word, end = one.spelling[:_KEPT_CHARACTERS], b"" if one.is_prefix else END_OF_TERM
            found += [_beginning(word)] if one.is_prefix else [_beginning(word + sign) for sign in f"{signs}!"]
            cuts = range(max(_TERM_MIN, len(word) - _ENDING_MAX), len(word))
            found += [_beginning(f"{word[:cut]} {word[cut:]}") + end for cut in cuts]
    return found


def has_exact_entries(clause: Clause) -> bool:
    """Whether `beginnings` has no other words than those of the clause. Entries keep only the start of a long word."""
    return all(max(len(one.term or ""), len(one.spelling or "")) < _KEPT_CHARACTERS for one in clause.alternatives)


def _of_one_rule(texts: Sequence[Text]) -> list[_Scored]:
    scores, words = vocabulary(texts)
    return [(_columns(word, True), scores[word.term]) for word in each(words) if not word.is_stop_word]


def _of_both_rules(texts: Sequence[Text]) -> list[_Scored]:
    (scores, words), agrees = read_texts(texts)
    of_text = scores if agrees else scores_of_text(texts)
    differing = () if agrees else {term for term, score in each(scores.items()) if of_text.get(term) != score}
    found = [(_columns(word, word.term not in differing), scores[word.term]) for word in each(words)]
    for term, score in () if agrees else each(of_text.items()):
        if scores.get(term) != score:
            found.append(((encode_key(f"#{term[:_KEPT_CHARACTERS]} "),), score))
    return found


def _columns(word: Word, is_shared: bool) -> tuple[bytes, ...]:
    term, spelling, _ = word
    return _cut_columns(None if term[-1:] == STOP else term[:_KEPT_CHARACTERS], spelling[:_KEPT_CHARACTERS], is_shared)


@lru_cache(maxsize=20_000)
def _cut_columns(term: str | None, spelling: str, is_shared: bool) -> tuple[bytes, ...]:
    """A stop word has no `term`."""
    if term is None:
        return (encode_key(f"{spelling}!"),)
    ending = spelling[len(term) :]
    is_short = spelling.startswith(term) and len(term) >= _TERM_MIN and len(ending) <= _ENDING_MAX
    if is_shared and is_short:
        return (encode_key(f"{term} {ending}"),)
    first = encode_key(f"{term} " if is_shared else f'{term}"')
    return (first,) if spelling == term else (first, encode_key(f"{spelling}!"))


@lru_cache(maxsize=4_096)
def _encoded_score(score: float) -> bytes:
    return encode_key(score, descending=True)


def _beginning(column: str) -> bytes:
    return encode_key(column).removesuffix(END_OF_TERM)
