"""Answers one question from the table of a copy: finds, orders, counts and groups its matches.

The columns decide about most documents. The query's own filter tests the doubtful ones, and always those that a column
calls unusual. So a document in an older form is converted at each call, by the validators of that caller.
"""

from bisect import bisect_right
from collections import Counter
from collections.abc import Callable, Hashable, Iterable, Iterator, Sequence
from heapq import nlargest, nsmallest
from itertools import compress, filterfalse, islice, pairwise, takewhile
from math import fsum, inf
from operator import itemgetter, neg
from typing import Any, Final

from zkv.documents.aggregation.accumulators import TIMES
from zkv.documents.meter import each, ordered
from zkv.documents.query.sort import TIES
from zkv.documents.query.used_paths import Paths, sort_paths
from zkv.documents.search.order import REORDERED
from zkv.documents.store.catalogue.forms import Lens
from zkv.documents.store.copies import keys
from zkv.documents.store.copies.columns import UNUSUAL, Column, Definition, each_key
from zkv.documents.store.copies.question import Declined, Question
from zkv.documents.store.copies.selections import Selected
from zkv.documents.store.copies.table import Table
from zkv.documents.store.copies.words import WordColumn
from zkv.documents.store.layout.bson_codec import Document
from zkv.documents.store.layout.collection import Collection
from zkv.documents.store.layout.exact_bson import exact_documents
from zkv.documents.store.layout.page_decoding import decoded_page, exact_page
from zkv.documents.store.layout.pages import Page
from zkv.documents.store.reading.close_matches import LinedPage, closest_first, reordering
from zkv.documents.store.reading.query_execution import Matches
from zkv.documents.store.reading.ties import with_ties
from zkv.documents.text.scores import orders_ties_by_id, sorts_by_score, uses_score
from zkv.documents.values import sort_key
from zkv.documents.values.keys import encode_key

UNUSUAL_MAX = 64  # documents; with more, an index on the nodes can be faster than their conversion
SORTED_MAX = 256  # matches; with more and without a column, a sorted index on the nodes is faster
WORTH_A_COLUMN = 32  # so many matches
_TESTED_AT_ONCE: Final = 32  # of the doubtful documents in an order
SPARSE = 16  # to sort one match costs as much as to pass so many entries of a column


class Answers:
    """The matches of a query in one table. The constructor and the methods raise Declined and DocumentError.

    `wish` gets a column that would make the query faster, and what the query costs without it.
    """

    def __init__(
        self,
        matches: Matches,
        question: Question,
        table: Table,
        collection: Collection,
        wish: Callable[[Definition, int], None],
    ) -> None:
        self._matches, self._question, self._query = matches, question, question.query
        self._table, self._collection, self._wish = table, collection, wish
        self._columns = {name: column for name in question.columns if (column := table.column(name)) is not None}
        if len(self._columns) < len(question.columns):
            raise Declined("")
        self._is_by_score = question.text is not None and uses_score(question.query.sort)
        self._unusual = set[int]().union(*map(Column.unusual, self._columns.values()))
        if len(self._unusual) > UNUSUAL_MAX:
            raise Declined("many documents have its fields in an older form, which `zkv migrate` would rewrite")
        self._unusual_matches = self._tested(list(self._unusual))
        if self._unusual_matches and question.text is not None:
            raise Declined("it finds a text in an older form, which `zkv migrate` would rewrite")
        if self._unusual_matches and question.expiry is not None:
            question.expiry.require_live_in(self._query.form, table.page(self._unusual_matches))

    def count(self) -> int:
        """Return the number of matches with those that the query skips, at least up to its limit."""
        query = self._query
        usual = self._some(query.skip + query.limit) if query.limit else self._usual_matches()
        return len(usual) + len(self._unusual_matches)

    def page(self, most: int) -> Page:
        """Return the results in their order, unless they are more than `most`. Without a sort, that is by `_id`."""
        query = self._query
        wanted = query.skip + min(query.limit or most + 1, most + 1)
        if query.sort and self._unusual_matches and query.form is not None:
            self._require_place(query.form.lens(sort_paths(query.sort), True))
        if not query.sort:
            slots = [*self._some(most + 1), *self._unusual_matches]
            slots = slots if len(slots) > most else self._by_id(slots)
        elif TIES not in query.sort and (search := reordering(query)) is not None:
            best, _ = self._first(max(wanted, REORDERED), 1)
            slots = [best[place] for place in closest_first(search, self._page(best))]
        elif TIES in query.sort or self._is_by_score:
            slots, _ = self._first(wanted, query.sort.get(TIES, 1))
        else:
            slots, has_ties = self._first(wanted + 1, 1)
            if has_ties and (ties := self._matches.order_of_ties(self._collection)) != 1:
                if not ties:
                    raise Declined("an index orders its equal results; add a unique field to the sort")
                slots, _ = self._first(wanted, ties)
        if len(slots := slots[query.skip : wanted]) > most:
            raise Declined("its results do not fit into one batch")
        return self._page(slots) if self._is_by_score else self._table.page(slots)

    def with_each_key(self, name: Hashable) -> Page:
        """Return matches that together have each key of all matches in this column."""
        slots, found = self._by_id(self._usual_matches())[::-1], dict[bytes, int]()
        firsts = dict(zip(map(self._columns[name].of_slot.__getitem__, slots), slots, strict=True))
        for own, slot in each(sorted(firsts.items(), key=lambda item: self._table.row_keys[item[1]])):
            for key in each_key(own):
                found.setdefault(key, slot)
        return self._table.page(self._by_id({*found.values(), *self._unusual_matches}))

    def tallied(self, names: Sequence[Hashable]) -> list[list[Document]]:
        """Decode the keys of the usual matches in each column of `of_counting`, each once and with its number as TIMES.

        If equal values can have different spellings, the one with the least `_id` comes first, and so stands for all.
        """
        slots = self._usual_matches()
        found = [self._tally(self._columns[name], slots) for name in names]
        for rows in found:
            values = {sort_key({**row, TIMES: 0}) for row in each(rows)}
            if len(values) < len(rows) or self._query.collation is not None:
                return [self._tally(self._columns[name], self._by_id(slots)) for name in names]
        return found

    def unusual_documents(self, paths: Paths) -> list[Document]:
        """Return the matches that `tallied` leaves out, as the caller sees them at the paths."""
        page = self._table.page(self._unusual_matches)
        return list(self._matches.in_form(page, exact_page(page), paths))

    def _page(self, slots: Sequence[int]) -> LinedPage:
        """Return matches of a search, so that their reordering decodes none."""
        column = self._columns[self._question.text]
        assert isinstance(column, WordColumn)
        return LinedPage(self._table.page(slots), list(map(column.lines.__getitem__, slots)))

    def _tally(self, column: Column, slots: Iterable[int]) -> list[Document]:
        times = Counter[bytes]()
        for own, count in each(Counter(map(column.of_slot.__getitem__, slots)).items()):
            for key in each_key(own):
                times[key] += count
        return [{**row, TIMES: count} for row, count in zip(exact_documents(list(times)), times.values(), strict=True)]

    def _require_place(self, lens: Lens) -> None:
        """An index has an invalid document at the place of a default that it lacks, and a sort in memory at null."""
        if not lens.passes(list(map(lens.shown, decoded_page(self._table.page(self._unusual_matches), None)))):
            raise Declined("the model cannot read a sorted field of one of its matches")

    def _by_id(self, slots: Iterable[int]) -> list[int]:
        """Sort slots by the keys of their rows. A load has put them nearly in that order, so that is quick."""
        return sorted(slots, key=self._table.row_keys.__getitem__)

    def _select(self, within: set[int]) -> Selected:
        sure, possible = self._question.selection.select(self._columns, within)
        return Selected(sure - self._unusual, possible - self._unusual) if self._unusual else Selected(sure, possible)

    def _usual_matches(self, within: set[int] | None = None) -> set[int]:
        if within is not None and not within:
            return within
        sure, possible = self._select(self._table.live if within is None else within)
        return sure if len(sure) == len(possible) else sure.union(self._tested(list(possible - sure)))

    def _some(self, wanted: int) -> list[int]:
        """Return so many usual matches, or all if they are fewer. If many can match, it selects among few at first."""
        live, count, found = self._table.live, 4 * wanted, list[int]()
        size, rest = self._question.selection.size(self._columns, len(live)), iter(live)
        parts = (set(islice(rest, count << step)) for step in range(len(live))) if SPARSE * count < size else [live]
        for part in takewhile(bool, parts):
            selected = self._select(part)
            found += islice(self._matching(selected.possible, selected), wanted - len(found))
            if len(found) == wanted:
                break
        return found

    def _tested(self, slots: list[int]) -> list[int]:
        """Return the slots whose documents pass the query's filter, and have not expired."""
        if not slots:
            return slots
        filter, expiry, page = self._matches.filter, self._question.expiry, self._table.page(slots)
        documents = exact_page(page) if filter.tests_types else decoded_page(page, None)
        if expiry is None:
            return list(compress(slots, map(filter.matches, documents)))
        return list(compress(slots, [not expiry.has(one) and filter.matches(one) for one in documents]))

    def _matching(self, slots: Iterable[int], selected: Selected) -> Iterator[int]:
        """Yield the matches among these slots, in their order. Doubtful ones are tested only as far as needed."""
        candidates = filter(selected.possible.__contains__, slots)
        while part := list(islice(candidates, _TESTED_AT_ONCE)):
            doubtful = list(filterfalse(selected.sure.__contains__, part))
            failed = set(doubtful).difference(self._tested(doubtful))
            yield from filterfalse(failed.__contains__, part)

    def _first(self, wanted: int, ties: int) -> tuple[list[int], bool]:
        """Return the first matches after the query's position, and whether two of them are equal in its sort."""
        query = self._query
        if self._is_by_score:
            is_ranked = sorts_by_score(query.sort)
            return self._best(wanted, ties) if is_ranked else self._sorted(self._to_sort(), wanted, ties)
        definition = keys.of_order(query.given_sort, ties, query.collation)
        column = self._table.column(definition.name)
        if column is None:
            return self._sorted(self._to_sort(definition), wanted, ties)
        found = list(islice(self._in_column(column, self._position(ties), wanted), wanted))
        if others := [*self._unusual_matches, *self._usual_matches(set(column.unusual()))]:
            self._require_few(len(others), "many of its matches have very long values in the fields of its sort")
            return self._sorted([*found, *others], wanted, ties)
        row_keys, id_at = self._table.row_keys, self._table.id_at
        values = [each_key(column.of_slot[slot])[0][: id_at - len(row_keys[slot])] for slot in each(found)]
        return found, len(set(values)) < len(values)

    def _position(self, ties: int) -> bytes:
        """Return the key in the column of the order after which the results begin."""
        query, sort = self._query, self._query.given_sort
        if query.after is None:
            return UNUSUAL
        values = [query.after[path] for path in sort]
        if (key := keys.order_key(sort, values, query.after[TIES], ties, query.collation)) == UNUSUAL:
            raise Declined("its page begins after a very long value")
        return key

    def _in_column(self, column: Column, after: bytes, wanted: int) -> Iterator[int]:
        """Yield the usual matches in the order of a column. While that is cheaper, only its next slots are selected."""
        live, start, count = self._table.live, bisect_right(column.keys, after), 4 * wanted
        size = self._question.selection.size(self._columns, len(live))
        while SPARSE * count < size and start < len(column.slots):
            part = column.slots[start : start + count]
            yield from self._matching(part, self._select(set(part)))
            start, count = start + count, 2 * count
        if start >= len(column.slots):
            return
        selected = self._select(live)
        if SPARSE * len(selected.possible) > len(column.slots):
            yield from self._matching(column.slots[start:], selected)
            return
        key_of: Callable[[int], Any] = column.of_slot.__getitem__
        slots = sorted(selected.possible, key=key_of)
        yield from self._matching(
            slots[bisect_right(slots, column.keys[start - 1], key=key_of) if start else 0 :], selected
        )

    def _to_sort(self, lacking: Definition | None = None) -> list[int]:
        """Return all matches, for a sort without the `lacking` column."""
        selected = self._select(self._table.live)
        if lacking is not None and len(selected.possible) > WORTH_A_COLUMN:
            self._wish(lacking, lacking.cost * len(selected.possible))
        self._require_few(len(selected.possible), "")
        return [*self._matching(selected.possible, selected), *self._unusual_matches]

    def _require_few(self, count: int, reason: str) -> None:
        """Leave a sort of many documents to the nodes, if they have an index in its order."""
        if count > SORTED_MAX and any(plan.is_sorted for plan in self._matches.plans_for(self._collection)):
            raise Declined(reason)

    def _sorted(self, slots: Sequence[int], wanted: int, ties: int) -> tuple[list[int], bool]:
        """Do what `_first` does for these matches, by the query's own sort key."""
        query, page = self._query, self._table.page(slots)
        found = list(zip(with_ties(self._matches.sort_keys(page), page, ties), slots, strict=True))
        if query.after is not None:
            last = query.key_at(query.after)
            found = [one for one in found if last < one[0][0]]
        first = ordered(found)[:wanted]
        return [slot for _, slot in first], any(one[0][0] == other[0][0] for one, other in pairwise(first))

    def _best(self, wanted: int, ties: int) -> tuple[list[int], bool]:
        """Do what `_first` does for a sort that begins with the score, which is the sum of those of the clauses."""
        query, row_keys, id_at = self._query, self._table.row_keys, self._table.id_at
        sure, possible = selected = self._select(self._table.live)
        scores = [one.scores(self._columns, possible) for one in each(self._question.clauses)]
        totals = scores[0] if len(scores) == 1 else list(map(fsum, zip(*scores, strict=True)))
        slots, needed, after = list(possible), wanted + len(possible) - len(sure), query.after
        last = inf if after is None else after[next(iter(query.sort))]
        if type(last) is not float:
            raise Declined("its token has no score")
        lower = totals if after is None else [one for one in each(totals) if one < last]
        if needed < len(lower) or after is not None:
            least = nlargest(needed, lower)[-1] if needed < len(lower) else 0.0
            are_near = [least <= one <= last for one in totals]
            slots, totals = list(compress(slots, are_near)), list(compress(totals, are_near))
        if not orders_ties_by_id(query.sort, is_by_bytes=False):
            return self._sorted(list(self._matching(slots, selected)), wanted, ties)
        ids = map(itemgetter(slice(id_at, None)), map(row_keys.__getitem__, slots))
        ranks = list(zip(map(neg, totals), ids, slots, strict=True))
        if after is not None:
            ranks = list(filter((-last, encode_key(after[TIES]), inf).__lt__, ranks))
        return list(islice(self._matching(map(itemgetter(2), nsmallest(needed, ranks)), selected), wanted)), False
