"""Reads what a user has typed into a search box. It has no syntax, and a result needs all of its words."""

from zkv.documents.search.order import codes_of, distance
from zkv.documents.search.vocabulary import Focus, sequences
from zkv.documents.search.words import Placed, Run, is_contraction, is_possessive, is_stop_word, runs
from zkv.documents.text.clauses import Clause
from zkv.documents.text.words import Word


class TypedText:
    """The `clauses` of a typed text, and the tests that need the order of a document's words: see `line`.

    The last word is a prefix, unless a sign follows it. Emojis count only if there is no other word.

    - `runs`: those that count.
    - `phrases`: the `line` of a match has each of these. They stand for three or more letters without spaces.
    - `codes`: what was typed with signs or digits, such as `c#` and `3.2.1`.
    - `focus`: reads what the clauses, the phrases and `distance` need of a document.
    - `reorders`: two matches can have different values of `distance`.
    """

    def __init__(self, text: str, language: str) -> None:
        found = list(runs(text, language))
        self.runs = [run for run in found if run.parts] or found
        self._language = language
        self._end = len(text.rstrip())
        self.clauses = list(dict.fromkeys([clause for run in self.runs for clause in self._clauses(run)]))
        self.phrases = [self._needles([run])[0] for run in self.runs if run.is_unspaced and len(run.parts) > 2]
        self.focus = Focus(_words(self.runs), _words([*self.runs[-1:], *[run for run in found if run.is_unspaced]]))
        self.codes = codes_of(text)
        self._side_by_side = self._needles(self.runs) if len(self.runs) > 1 else [""]
        self.reorders = bool(self.runs) and (len(self.runs) > 1 or bool(self.codes))

    def distance(self, line: str) -> int:
        """Return 0 if a `line` has all codes exactly, and the words side by side."""
        return distance(line, self.codes, self._side_by_side)

    def _clauses(self, run: Run) -> list[Clause]:
        """Return the clauses of one of the `runs`. For each part of `e-mail`, the word `email` suffices too."""
        if run.is_unspaced and not run.joined:
            return [Clause(None, run.parts[0].word.spelling, is_required=True, is_prefix=True)]
        if run.is_unspaced or not run.parts or is_contraction(run):
            return [self._clause(one, is_exact=run.is_unspaced) for one in run.joined]
        parts = run.parts[:-1] if is_possessive(run, self._language) else run.parts
        joined = self._clause(run.joined[-1]) if run.joined else None
        if joined and len(joined.term or "") <= sum(len(one.word.spelling) for one in parts[:-1]):
            joined = joined._replace(term=None)  # the stem of `vitamin-e` has lost a typed word
        return [self._clause(one)._replace(joined=joined) for one in parts]

    def _clause(self, placed: Placed, *, is_exact: bool = False) -> Clause:
        word, is_prefix = placed.word, placed.end == self._end
        if is_exact and not is_prefix:
            return Clause(word.term, is_required=True)
        return Clause(None if is_stop_word(word) else word.term, word.spelling, is_required=True, is_prefix=is_prefix)

    def _needles(self, some: list[Run]) -> list[str]:
        end = "" if some[-1].indexed[-1].end == self._end else " "
        return [one + end for one in dict.fromkeys(sequences(some))]


def _words(some: list[Run]) -> list[Word]:
    return [one.word for run in some for one in (*run.parts, *run.joined)]
