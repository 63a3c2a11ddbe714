"""The clauses of a search, each of which stands for one of its words. Their scores add up to that of a document."""

from typing import NamedTuple

from zkv.documents.meter import each
from zkv.documents.text.fields import Vocabulary
from zkv.documents.text.words import Word, ends_within_word, spells_stop_word, without_apostrophes, words


class Clause(NamedTuple):
    """Selects the words with this `term`, and those whose spelling or term is `spelling`. Either can be None.

    With `is_prefix`, the latter only need to begin with `spelling`. No clause selects a stop word. A document matches
    only if it has a word for each clause that `is_required`. The clause of a part of `e-mail` also selects what the
    clause `joined`, that of `email`, selects.
    """

    term: str | None
    spelling: str | None = None
    is_required: bool = False
    is_prefix: bool = False
    joined: "Clause | None" = None

    @property
    def alternatives(self) -> "tuple[Clause, ...]":
        """The clauses without `joined` that together select the same words."""
        return (self,) if self.joined is None else (self._replace(joined=None), self.joined)

    def score(self, found: Vocabulary) -> float:
        """Return the best score among the terms of the selected words, or 0 if the document has none."""
        own = 0.0 if self.term is None else found.scores.get(self.term, 0.0)
        if self.joined is not None:
            own = max(own, self.joined.score(found))
        if (typed := self.spelling) is None:
            return own
        fits = str.startswith if self.is_prefix else str.__eq__
        others = [
            found.scores[term]
            for term, spelling, is_stop_word in each(found.words)
            if (fits(spelling, typed) or fits(term, typed)) and not is_stop_word
        ]
        return max([own, *others])

    def selects(self, word: Word) -> bool:
        """Return whether the clause selects the word."""
        return self.score(Vocabulary({word.term: 1.0}, {word})) > 0

    def fits_stop_word(self, found: Vocabulary) -> bool:
        """Return whether the clause can stand for a stop word of the document."""
        fits = str.startswith if self.is_prefix else str.__eq__
        typed = self.spelling
        return typed is not None and any(one.is_stop_word and fits(one.spelling, typed) for one in each(found.words))


def typed_clauses(text: str, language: str) -> list[Clause]:
    """Return the clauses of a typed text for an index that has only the words of `$text`. The last word is a prefix.

    Stop words are left out, unless one is still being typed or there is no other word. All clauses are required,
    except those beside other words that can stand for a stop word, which no index has: as its beginning, or as its
    spelling without accents.
    """
    text = without_apostrophes(text, language)
    found = [word for word in words(text, language) if word.spelling]
    kept = [word for word in found if not word.is_stop_word]
    is_typing = ends_within_word(text, language)
    if found and found[-1].is_stop_word and (not kept or is_typing):
        kept.append(found[-1])
    if not kept:
        return []
    *earlier, last = kept
    clauses = [
        Clause(word.term, word.spelling, not spells_stop_word(word.spelling, language, is_prefix=False))
        for word in sorted(set(earlier))
    ]
    can_be_stop_word = spells_stop_word(last.spelling, language, is_prefix=is_typing)
    is_required = not (can_be_stop_word and any(clause.is_required for clause in clauses))
    return [*clauses, Clause(None if last.is_stop_word else last.term, last.spelling, is_required, True)]
