"""MongoDB clients that write and search a collection with a default collation, a text index and a wildcard index."""

from collections.abc import Sequence
from functools import partial
from typing import Final

from zkv.client.documents.blocking import environment
from zkv.client.runners import run_async
from zkv.core.client.steps import Steps
from zkv.documents.store.catalogue.access_rights import ALL_RIGHTS
from zkv.documents.store.catalogue.catalogue import Catalogue
from zkv.documents.store.catalogue.index_library_versions import (
    has_own_words,
    in_best_form,
    is_ranked,
    needs_table,
    own_library,
)
from zkv.documents.store.layout.collection import Index, Namespace
from zkv.documents.text.search import BY_SCORE, search_filter
from zkv.lab.loads.driver import DATABASE, Document
from zkv.lab.loads.load import Step, expect, persist
from zkv.lab.loads.mongo_indexes import allowed, validate
from zkv.lab.loads.mongo_load import MongoLoad, update

_WORDS: Final = ("cake", "tea", "shop", "dog")
_OWN_WORDS: Final = ("down", "up_cake")  # only `search` finds the first, and `cake` in the second
_DOCUMENTS: Final = 6
_NOT_REBUILT: Final = 20  # the code with which an approximate index of `_id` refuses an insert
_SIMPLE: Final = {"locale": "simple"}


def _filters(word: str) -> list[Document]:
    """Return two filters that find the notes with the word: by the text index and by the wildcard index."""
    return [{"$text": {"$search": f"{word}s"}}, {"body.words": word.upper()}]


def _best(words: Sequence[str], limit: int) -> list[Document]:
    """Return the commands for the best notes with any of the words, and with all."""
    filters = [{"$text": {"$search": " ".join(words)}}, search_filter(" ".join(words)[:-1])]
    return [
        {"find": "notes", "filter": one, "projection": BY_SCORE, "sort": BY_SCORE, "limit": limit} for one in filters
    ]


def _in_older_form(index: Index, *, is_plain: bool) -> Index:
    if index.is_ready and is_ranked(index):
        plain = index._replace(library=own_library(index._replace(library="")))
        return plain if is_plain else in_best_form(plain, finished=0)
    return index._replace(library="") if index.is_ready and needs_table(index) else index


def _make_approximate(*, is_plain: bool) -> Steps[None]:
    """Make the empty collection's collated indexes approximate and its text index older, so gateways rebuild them."""
    catalogue = Catalogue(environment, ALL_RIGHTS)
    notes = yield from catalogue.current(Namespace(DATABASE, "notes"))
    assert notes is not None
    yield from catalogue.change_indexes(notes, [_in_older_form(one, is_plain=is_plain) for one in notes.indexes])


def _has_own_words() -> Steps[bool]:
    notes = yield from Catalogue(environment, ALL_RIGHTS).current(Namespace(DATABASE, "notes"))
    return notes is not None and any(one.kind == "text" and has_own_words(one) for one in notes.ready_indexes)


class Text(MongoLoad):
    """Writes and searches notes. A search must return only notes with the word, each once; in the end, all of them."""

    name = "mongo text"

    async def prepare(self) -> None:
        """Create the collection and its indexes."""
        await self.command({"create": "notes", "collation": {"locale": "en", "strength": 2}})
        text = {"key": {"body.words": "text"}, "name": "text", "collation": _SIMPLE}
        await self.command({"createIndexes": "notes", "indexes": [text, {"key": {"body.$**": 1}, "name": "all"}]})
        if self.scale.has_approximate_indexes:
            await run_async(self.driver.client.ask, _make_approximate(is_plain=self.rng.random() < 0.5))

    def steps(self) -> Sequence[Step]:
        """Return the steps of two writers and two searchers."""
        return [self._write, self._write, self._search, self._rank]

    async def _write(self) -> None:
        where = {"_id": f"{self.rng.choice(('note', 'NOTE'))}{self.rng.randrange(_DOCUMENTS)}"}
        delete = {"delete": "notes", "deletes": [{"q": where, "limit": 1}]}
        words = self.rng.choices(_WORDS + _OWN_WORDS, k=3)
        upsert = update("notes", where, {"$set": {"body.words": words}}, upsert=True)
        with allowed(11000, *([_NOT_REBUILT] if self.scale.has_approximate_indexes else [])):
            await self.write(delete if self.rng.random() < 0.25 else upsert)

    async def _search(self) -> None:
        word = self.rng.choice(_WORDS)
        found = await self.read({"find": "notes", "filter": self.rng.choice(_filters(word)), "batchSize": 2})
        expect([note for note in found if word not in note["body"]["words"]], [], f"the results without {word}")
        expect(len({note["_id"] for note in found}), len(found), "the number of different results")

    async def _rank(self) -> None:
        words = self.rng.sample(_WORDS, self.rng.randint(1, 2))
        command = self.rng.choice(_best(words, 2))
        ranks = [(-note["score"], note["_id"]) for note in await self.read(command)]
        is_reordered = len(words) > 1 and len(command["filter"]["$text"]) > 1  # by `search`
        in_order = sorted({one for one in ranks if one[0]})
        expect(sorted(ranks) if is_reordered else ranks, in_order, "the ranks of the best notes")

    async def check(self) -> None:
        """Validate the collection, and compare the results of both indexes with a scan."""
        await persist(partial(validate, self, "notes"))
        await persist(self._compare_with_scan)
        await persist(self._compare_own_words)

    async def _compare_own_words(self) -> None:
        """An index that is not rebuilt yet finds no stop word."""
        has_them = await run_async(self.driver.client.ask, _has_own_words())
        notes = await self.read({"find": "notes"})
        for text in ("down", "up cake") if has_them else ():
            words = {note["_id"]: " ".join(note["body"]["words"]).replace("_", " ").split() for note in notes}
            wanted = sorted(id for id, own in words.items() if set(text.split()) <= set(own))
            found = await self.read({"find": "notes", "filter": search_filter(text)})
            expect(sorted(note["_id"] for note in found), wanted, f"the results of a search for {text}")
            counted = await self.command({"count": "notes", "query": search_filter(text), "collation": _SIMPLE})
            expect(counted["n"], len(wanted), f"the count of a search for {text}")

    async def _compare_with_scan(self) -> None:
        notes = await self.read({"find": "notes"})
        expect(
            len({note["_id"].lower() for note in notes}), len(notes), "the number of different _ids in the collation"
        )
        for word in _WORDS:
            wanted = sorted(note["_id"] for note in notes if word in note["body"]["words"])
            for filter in _filters(word):
                found = await self.read({"find": "notes", "filter": filter})
                expect(sorted(note["_id"] for note in found), wanted, f"the results of {filter}")
            for command in _best([word, _WORDS[0]], 2):
                ranking = await self.read(command | {"limit": 0})
                expect(await self.read(command), ranking[:2], f"the best results of {command['filter']}")
