"""Decides from a part of a text index which documents can be the best ones of a search.

The entries of each word are read from the best score down. So a score that is still unknown has an upper bound. A
document is handed out once all documents that could be better are known, by their entries or by these bounds.
"""

from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from itertools import filterfalse, islice
from math import fsum, inf
from typing import Final, NamedTuple

from zkv.documents.meter import each, ordered, tick

Rank = tuple[float, bytes]  # the negated score of a document and its encoded `_id`; the least rank is the best
_AT_ONCE: Final = 1_024  # documents whose ranks are computed without a pause


class Frontier(NamedTuple):
    """Bounds the scores in unread entries: `score` for an `_id` after `last_id`, and otherwise `lower`. 0: none."""

    score: float
    last_id: bytes
    lower: float


UNKNOWN: Final = Frontier(1e300, b"", 1e300)  # finite, so that sums with -inf are defined
FINISHED: Final = Frontier(0.0, b"", 0.0)


def merged(frontiers: Sequence[Frontier]) -> Frontier:
    """Return the frontier of the unread entries of several ranges together."""
    if not frontiers:
        return FINISHED
    best = max([one.score for one in frontiers])
    last_id = min([one.last_id for one in frontiers if one.score == best])
    return Frontier(best, last_id, max([one.lower if one.score == best else one.score for one in frontiers]))


class ClauseScores:
    """What the entries so far say about one clause: the best `scores` by encoded `_id`, and the `frontier`."""

    def __init__(self, *, is_required: bool) -> None:
        self.scores: dict[bytes, float] = {}
        self.frontier = UNKNOWN
        self.is_required = is_required
        self.absent = -inf if is_required else 0.0  # what a document without the word gets

    def add(self, entries: Iterable[tuple[bytes, float]]) -> None:
        """Note the encoded `_id`s and scores of entries."""
        scores = self.scores
        for encoded, score in entries:
            if encoded not in scores or scores[encoded] < score:
                scores[encoded] = score

    def least(self, ids: Sequence[bytes]) -> list[float]:
        """Return the lowest scores that these documents can have."""
        get, absent = self.scores.get, self.absent
        return [get(one, absent) for one in ids]

    def most(self, ids: Sequence[bytes]) -> list[float]:
        """Return the highest scores that these documents can have."""
        if self.frontier == FINISHED:
            return self.least(ids)
        get, absent = self.scores.get, self.absent
        score, last_id, lower = self.frontier.score, self.frontier.last_id, self.frontier.lower or absent
        return [
            known if (known := get(one, absent)) >= (bound := score if one > last_id else lower) else bound
            for one in ids
        ]


_Scores = Callable[[ClauseScores, Sequence[bytes]], list[float]]


class Ranking:
    """Hands out the documents that can match, the best first, each once.

    Invariant: no document that is still to come has a rank before `bound`. None means that none is to come.
    Documents with a rank up to `after` may be left out.
    """

    def __init__(self, clauses: Sequence[ClauseScores], after: Rank | None) -> None:
        self.bound: Rank | None = (-inf, b"")
        self._clauses = clauses
        self._after = after
        self._taken: set[bytes] = set()
        self._allowed: set[bytes] | None = None

    def limit_to(self, ids: set[bytes]) -> None:
        """Note that no other documents can match."""
        self._allowed = ids if self._allowed is None else self._allowed & ids

    def take(self, wanted: int, guesses: int) -> list[Rank] | None:
        """Return documents that include the `wanted` best of the rest, in the order of the best ranks they can have.

        Returns None if that needs more entries, or else more than `guesses` further documents.
        """
        possible = self._possible()
        unseen = self._best_unseen() if possible is None else None
        if unseen is not None and -unseen[0] >= UNKNOWN.score:
            return None
        last = self._last_needed(wanted)
        if unseen is not None and (last is None or unseen <= last):
            return None
        chosen: list[Rank] = []
        for ids, scores in self._totals(self._seen() if possible is None else possible, ClauseScores.most):
            chosen += _ranks(ids, scores, last)
            if len(chosen) > wanted + guesses:
                return None
        self._taken.update([encoded for _, encoded in chosen])
        self.bound = None if last is None else (last[0], last[1] + b"\0")
        return ordered(chosen)

    def _possible(self) -> set[bytes] | None:
        """Return the only documents that can match, if these are known."""
        known: list[Collection[bytes]] = [] if self._allowed is None else [self._allowed]
        known += [one.scores for one in self._clauses if one.is_required and one.frontier == FINISHED]
        return _common(known) if known else None

    def _seen(self) -> set[bytes]:
        return set().union(*[one.scores for one in self._clauses])

    def _best_unseen(self) -> Rank | None:
        """Return the best rank of a document of which no entry was read, or None if no such document can match."""
        frontiers = [one.frontier for one in self._clauses]
        scores = [one.score for one in frontiers]
        if not (total := fsum(scores)):
            return None
        at = max(range(len(frontiers)), key=lambda place: frontiers[place].last_id)
        scores[at] = frontiers[at].lower or self._clauses[at].absent
        return -total, (frontiers[at].last_id + b"\0" if frontiers[at].last_id and fsum(scores) < total else b"")

    def _last_needed(self, wanted: int) -> Rank | None:
        """Return a rank that `wanted` of the remaining documents surely reach, or None if fewer are known to match."""
        required: list[Collection[bytes]] = [one.scores for one in self._clauses if one.is_required]
        required += [] if self._allowed is None else [self._allowed]
        best: list[Rank] = []
        last: Rank | None = None  # the result reaches it
        for ids, scores in self._totals(_common(required) if required else self._seen(), ClauseScores.least):
            ranks = _ranks(ids, scores, last)
            if (after := self._after) is not None:
                self._taken.update([one[1] for one in ranks if one <= after])
                ranks = [one for one in ranks if one > after]
            best += ranks
            if len(best) > 2 * wanted:
                best = ordered(best)[:wanted]
                last = best[-1]
        return ordered(best)[wanted - 1] if len(best) >= wanted else None

    def _totals(self, ids: set[bytes], scores_in: _Scores) -> Iterator[tuple[list[bytes], Iterator[float]]]:
        """Yield in parts those documents that are still to come, and the sums of their scores in all clauses."""
        left = filterfalse(self._taken.__contains__, ids)
        while part := list(islice(left, _AT_ONCE)):
            tick()
            yield part, map(fsum, zip(*[scores_in(one, part) for one in each(self._clauses)], strict=True))


def _ranks(ids: Sequence[bytes], scores: Iterable[float], last: Rank | None) -> list[Rank]:
    """Return the ranks up to `last` of those documents that have a score."""
    least, last_id = (0.0, b"") if last is None else (-last[0], last[1])
    pairs = zip(scores, ids, strict=True)
    return [(-score, one) for score, one in pairs if score >= least and (score > least or one <= last_id)]


def _common(sets: Sequence[Collection[bytes]]) -> set[bytes]:
    smallest, *others = sorted(sets, key=len)
    found = set(smallest)
    for other in each(others):
        found = set(filter(other.__contains__, found))
    return found
