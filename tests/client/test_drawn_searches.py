"""`search` agrees with a plain model, for drawn documents and texts, also while another client changes documents."""

import random
from dataclasses import dataclass
from itertools import product
from math import fsum
from typing import Any
from unicodedata import normalize

import pytest

import zkv
from tests.client.models.memory_database import database
from tests.documents.search.scripts import FORMS, drawn_text
from tests.documents.store.shop import Shop
from zkv.documents.text.languages import stemmer, stop_words

SEEDS = [*range(3), *(pytest.param(seed, marks=pytest.mark.slow) for seed in range(3, 30))]
WORDS = [
    *("invoice", "the", "ship", "shipping", "refund", "for", "invoices", "shipped", "refuse", "refused", "order"),
    *("an", "anvil", "analysis", "happy", "happiness", "shipment", "forest", "dying", "die", "10", "1042", "заказ"),
]
WEIGHTS = {"title": 3, "body": 1}
FILTERS = [{}, {}, {"state": "open"}, {"state": "held"}]
Ranking = list[tuple[int, float]]  # ids and scores


@dataclass
class Note:
    id: int
    state: str
    title: str
    body: str


def stem(word: str) -> str:
    return stemmer("english")(word)


def is_stop_word(word: str) -> bool:
    return word in stop_words("english")


def term(word: str) -> str:
    return f"{word}!" if is_stop_word(word) else stem(word)


def score_of_term(note: Note, wanted: str) -> float:
    """MongoDB's score of one term, or a small part of it for a stop word."""
    score = 0.0
    for field, weight in WEIGHTS.items():
        text = getattr(note, field)
        length = sum(not is_stop_word(word) for word in text.split())
        if count := list(map(term, text.split())).count(wanted):
            factor = 1 / 32 if wanted.endswith("!") else 1.1 if text == wanted else 1
            score += weight * (2 - 0.5 ** (count - 1)) * (0.5 * count / max(length, count) + 0.5) * factor
    return score


def score_of(note: Note, text: str) -> float:
    """Return 0 unless the note has all words of the text."""
    *earlier, last = text.split()
    own = f"{note.title} {note.body}".split()
    completed = [one for one in own if one.startswith(last) or term(one).startswith(last) or term(one) == term(last)]
    best = max((score_of_term(note, term(word)) for word in completed), default=0.0)
    scores = [*(score_of_term(note, term(word)) for word in set(earlier)), best]
    return fsum(scores) if all(scores) else 0.0


def distance_of(note: Note, text: str) -> tuple[int, bool]:
    """Return how many typed numbers the note lacks, and whether the words are apart."""
    own = f"{note.title} {note.body}".split()
    forms = (str, lambda word: term(word).rstrip("!"))
    are_side_by_side = " " not in text or any(
        "".join(f" {typed(word)}" for word in text.split()) in "".join(f" {form(word)}" for word in field.split())
        for field in (note.title, note.body)
        for typed, form in product(forms, forms)
    )
    return sum(word.isdigit() and word not in own for word in set(text.split())), not are_side_by_side


def rounded(ranking: Ranking) -> Ranking:
    return [(id, round(score, 9)) for id, score in ranking]


class Desk:
    """A collection, a copy of its notes, and a second client that changes both."""

    def __init__(self, seed: int) -> None:
        self.rng, self.shop = random.Random(seed), Shop()
        self.count = self.rng.choice((15, 60, 400) if seed > 2 else (15, 60))
        self.notes = {id: self.note(id) for id in range(self.count)}
        self.changed: set[int] = set()
        if seed % 3 == 1:
            database(self.shop).create_collection("notes", sharded=True)
        index = zkv.Index([(field, "text") for field in WEIGHTS], weights=WEIGHTS)
        self.collection, self.writer = (database(self.shop).collection("notes", Note, indexes=[index]) for _ in "ab")
        self.writer.insert_many(self.notes.values())

    def words(self, count: int) -> list[str]:
        return self.rng.choices(WORDS, [1 / (rank + 2) for rank in range(len(WORDS))], k=count)

    def note(self, id: int) -> Note:
        title, body = (" ".join(self.words(self.rng.randint(0, most))) for most in (2, 7))
        return Note(id, self.rng.choices(("closed", "open", "held"), (12, 7, 1))[0], title, body)

    def query(self) -> tuple[str, dict[str, str]]:
        *earlier, last = self.words(self.rng.choice((1, 1, 2, 2, 3)))
        return " ".join([*earlier, last[: self.rng.randint(1, len(last) + 3)]]), self.rng.choice(FILTERS)

    def change(self) -> None:
        id = self.rng.randrange(self.count + 5)
        self.changed.add(id)
        if self.rng.random() < 0.25:
            self.notes.pop(id, None)
            self.writer.delete_one({"id": id})
        else:
            self.notes[id] = self.note(id)
            self.writer.replace_one({"id": id}, self.notes[id], upsert=True)

    def expected(self, text: str, filter: dict[str, str]) -> Ranking:
        notes = [one for one in self.notes.values() if one.state == filter.get("state", one.state)]
        scores = [(one.id, score_of(one, text)) for one in notes]
        best = sorted((one for one in scores if one[1]), key=lambda one: (-one[1], one[0]))
        return rounded([*sorted(best[:100], key=lambda one: distance_of(self.notes[one[0]], text)), *best[100:]])

    def unchanged(self, ranking: Ranking) -> Ranking:
        return [one for one in ranking if one[0] not in self.changed]


def ranking_of(results: Any) -> Ranking:
    return rounded([(note.id, score) for note, score in results])


@pytest.mark.parametrize("seed", SEEDS)
def test_the_best_are_the_first_of_the_full_ranking(seed: int) -> None:
    desk = Desk(seed)
    for _ in range(12):
        desk.change()
        text, filter = desk.query()
        expected, skip, limit = desk.expected(text, filter), desk.rng.choice((0, 0, 3)), desk.rng.choice((1, 5, 20))
        search = desk.collection.search(text, filter)
        assert ranking_of(search.with_scores()) == expected, text
        assert search.count() == len(expected), text
        assert ranking_of(search.skip(skip).limit(limit).with_scores()) == expected[skip : skip + limit], text


@pytest.mark.parametrize("seed", SEEDS)
def test_each_prefix_of_a_word_finds_it(seed: int) -> None:
    desk = Desk(seed)
    for note in desk.rng.sample([*desk.notes.values()], 2):
        own = f"{note.title} {note.body}".split()
        for word in sorted(set(own))[:3]:
            earlier = desk.rng.choice(["", *own])
            for length in range(1, len(word) + 1):
                text = f"{earlier} {word[:length]}"
                assert note in desk.collection.search(text, {"state": note.state}), text


@pytest.mark.parametrize("seed", SEEDS)
def test_pages_have_each_unchanged_match_once_and_in_order(seed: int) -> None:
    desk = Desk(seed)
    for changes in (0, 0, 2, 2):
        text, filter = desk.query()
        search, size = desk.collection.search(text, filter).with_scores(), desk.rng.randint(1, 5) + desk.count // 8
        desk.changed.clear()
        pages = [search.page(size)]
        while pages[-1].next is not None:
            assert len(pages[-1].items) == size
            for _ in range(changes):
                desk.change()
            pages.append(search.page(size, after=pages[-1].next))
        found = ranking_of(one for page in pages for one in page.items)
        stable, expected = desk.unchanged(found), desk.unchanged(desk.expected(text, filter))
        assert stable == expected or (changes and len(found) > 90 and sorted(stable) == sorted(expected)), text


@pytest.mark.parametrize("seed", SEEDS)
def test_changes_between_its_requests_leave_a_search_right(seed: int) -> None:
    desk = Desk(seed)

    def interfere(request: object) -> None:
        desk.shop.memory.before = lambda request: None
        for _ in range(3):
            desk.change()
        if desk.rng.random() < 0.8:
            desk.shop.memory.before = interfere

    for _ in range(8):
        (text, filter), limit = desk.query(), desk.rng.choice((0, 3, 10))
        desk.changed.clear()
        desk.shop.memory.before = interfere
        results = desk.collection.search(text, filter, limit=limit).with_scores().to_list()
        desk.shop.memory.before = lambda request: None
        found = ranking_of(results)
        assert found == rounded([(note.id, score_of(note, text)) for note, _ in results]), text
        assert all(score and note.state == filter.get("state", note.state) for note, score in results), text
        ranks = [(distance_of(note, text), -score) for note, score in results[:100]]
        assert ranks == sorted(ranks), text
        assert len(dict(found)) == len(found), text
        stable, expected = desk.unchanged(found), desk.unchanged(desk.expected(text, filter))
        if len(expected) > 90 and (" " in text or text.isdigit()):  # a change decides which others are reordered
            assert set(stable) <= set(expected) if limit else sorted(stable) == sorted(expected), text
        else:
            assert stable == (expected[: len(stable)] if 0 < limit == len(found) else expected), text


@pytest.mark.parametrize("seed", SEEDS[2:8])
def test_an_index_finds_each_word_and_prefix_of_each_script(seed: int) -> None:
    rng, notes = random.Random(seed), database(Shop()).notes
    notes.create_index([("text", "text")], default_language=rng.choice(("english", "none", "russian")))
    drawn = [drawn_text(rng) for _ in range(12)]
    notes.insert_many({"_id": id, "text": normalize(rng.choice(FORMS), text)} for id, (text, _) in enumerate(drawn))
    for id, (_, words) in enumerate(drawn):
        for word in words:
            typed = normalize(rng.choice(FORMS), f"{rng.choice(['', *words])} {word[: rng.randint(1, len(word) + 1)]}")
            found = [note["_id"] for note in notes.search(typed, limit=20)]
            assert id in found, typed
            assert notes.search(typed).count() == len(found), typed
