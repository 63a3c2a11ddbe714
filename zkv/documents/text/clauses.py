"""The clauses of a search, each of which stands for one of its words. Their scores add up to that of a document."""

from typing import NamedTuple

from zkv.documents.meter import each
from zkv.documents.text.fields import Vocabulary
from zkv.documents.text.words import words


class Clause(NamedTuple):
    """Selects the words with this `term`, and those whose spelling or term begins with `prefix`. Either can be None.

    A document matches only if it has a word for each clause that `is_required`. Stop words do not count for that.
    """

    term: str | None
    prefix: str | None = None
    is_required: bool = False

    def score(self, found: Vocabulary) -> float:
        """Return the best score among the terms of the selected words, or 0 if the document has none."""
        own = 0.0 if self.term is None else found.scores.get(self.term, 0.0)
        if (prefix := self.prefix) is None:
            return own
        completions = [
            found.scores[term]
            for term, spelling, is_stop_word in each(found.words)
            if (spelling.startswith(prefix) or term.startswith(prefix)) and not is_stop_word
        ]
        return max([own, *completions])


def typed_clauses(text: str, language: str) -> list[Clause]:
    """Return the clauses for what a user has typed into a search box. The last word is a prefix.

    All are required, except a last stop word after other words. That can also stand for itself, which no index has.
    """
    found = [word for word in words(text, language) if word.spelling]
    if not found:
        return []
    *earlier, last = found
    clauses = [Clause(term, None, True) for term in sorted({one.term for one in earlier if not one.is_stop_word})]
    if last.is_stop_word:
        return [*clauses, Clause(None, last.spelling, not clauses)]
    return [*clauses, Clause(last.term, last.spelling, True)]
