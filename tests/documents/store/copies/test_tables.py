"""The columns and the memory of a table."""

import gc
import tracemalloc
from bisect import bisect_left
from itertools import compress
from random import Random

import pytest

from zkv.documents.search.vocabulary import search_vocabulary
from zkv.documents.store.copies import keys, selections
from zkv.documents.store.copies.columns import UNUSUAL, Column, Definition, each_key
from zkv.documents.store.copies.table import Table
from zkv.documents.store.copies.words import WordColumn, of_text
from zkv.documents.store.layout.bson_codec import encode
from zkv.documents.store.layout.collection import Index
from zkv.documents.text.clauses import Clause
from zkv.documents.text.fields import TextFields, vocabulary
from zkv.documents.values import encode_key

PREFIX = bytes(34)
NO_DEFINITION = Definition("name", list, None, 1)
TEXT_OPTIONS = {"weights": {"t": 1, "state": 1}, "default_language": "english", "language_override": "language"}
TEXT_INDEX = Index(1, "t", (), TEXT_OPTIONS)
WORDS = ["ship", "shipping", "ships", "happy", "red", "the", "e-mail", "can't", "\U0010ffff"]


def drawn_keys(rng):
    found = sorted([bytes([rng.randrange(8), 0]) for _ in range(rng.choice([0, 1, 1, 1, 2, 3]))])
    return UNUSUAL if rng.random() < 0.1 else found[0] if len(found) == 1 else tuple(found)


def require_equal(column, model):
    entries = sorted((key, slot) for slot, own in enumerate(model) for key in each_key(own))
    assert (list(zip(column.keys, column.slots, strict=True)), column.of_slot) == (entries, model)
    assert list(column.unusual()) == [slot for slot, own in enumerate(model) if own == UNUSUAL]
    low, high = bisect_left(entries, (b"\2",)), bisect_left(entries, (b"\5",))
    assert column.places([b"\2", b"\5"]) == [slice(low, high)]
    held = [*column.keys, *[key for own in column.of_slot for key in each_key(own)]]
    assert len(set(map(id, held))) == len(set(held)), "equal keys are one object"
    (at_once := Column(NO_DEFINITION)).extend(model)
    assert column.size == at_once.size


@pytest.mark.parametrize("seed", range(10))
def test_a_column_has_the_entries_of_its_slots_and_a_clone_keeps_its_own(seed):
    rng, column, model = Random(seed), Column(NO_DEFINITION), []
    for _ in range(60):
        clone, earlier = column.clone(), model[:]
        if rng.random() < 0.2:
            found = [drawn_keys(rng) for _ in range(rng.randrange(5))]
            column.extend(found)
            model += found
        else:
            slot, own = rng.randrange(len(model) + 1), drawn_keys(rng)
            column.replace(slot, own)
            model[slot : slot + 1] = [own]
        require_equal(column, model)
        require_equal(clone, earlier)


def document(rng, number, padding):
    fields = {"state": rng.choice(["open", "closed"]), "at": rng.randrange(10**9), "title": rng.randbytes(12).hex()}
    return {"_id": number, **fields, "tags": rng.sample(range(20), rng.randrange(4)), "padding": "x" * padding}


def filled(count, padding, columns=6):
    rng, table = Random(1), Table(len(PREFIX))
    definitions = [keys.of_path(path, None) for path in ("state", "at", "title", "tags")]
    definitions = [*definitions, keys.of_order({"at": -1}, 1, None), of_text(TEXT_INDEX, has_own_words=True)][:columns]
    for start in range(0, count, 100):
        table.write({PREFIX + encode_key(n): encode(document(rng, n, padding)) for n in range(start, start + 100)})
    while table.build(definitions, 10**9):
        pass
    return table


@pytest.mark.parametrize(("count", "padding", "columns"), [(500, 0, 1), (500, 0, 5), (500, 0, 6), (200, 10_000, 5)])
def test_the_size_of_a_table_is_near_its_memory(count, padding, columns):
    filled(100, 0)  # fills the caches of the interpreter
    tracemalloc.start()
    try:
        table = filled(count, padding, columns)
        gc.collect()
        size, with_table = table.size, tracemalloc.get_traced_memory()[0]
        del table
        gc.collect()
        measured = with_table - tracemalloc.get_traced_memory()[0]
    finally:
        tracemalloc.stop()
    assert 1 / 1.3 < size / measured < 1.3


def test_the_garbage_collector_tracks_no_object_for_a_document():
    def tracked_with(count):
        table = filled(count, 0)
        gc.collect()
        return len(gc.get_objects()), table

    tracked_with(100)
    few = tracked_with(100)[0]
    assert tracked_with(1_000)[0] - few < 50


@pytest.mark.parametrize("seed", range(4))
def test_a_column_of_words_scores_as_the_clauses_do_and_a_clone_keeps_its_own(seed, monkeypatch):
    monkeypatch.setattr(selections, "ENTRIES_PER_TEST", seed % 2 * 12)
    rng, table, stored, has_own_words = Random(seed), Table(len(PREFIX)), {}, seed > 1
    definition, read = of_text(TEXT_INDEX, has_own_words=has_own_words), (vocabulary, search_vocabulary)[has_own_words]

    def require_scores(table, stored):
        column, typed = table.column(definition.name), rng.choice(WORDS)[: rng.choice([2, 4, 9])]
        texts = [TextFields(TEXT_INDEX.options).texts(stored[table.row_keys[slot]]) for slot in table.live]
        found = list(map(read, texts))
        for clause in Clause(typed), Clause(None, typed), Clause("happi", typed, is_prefix=True, joined=Clause("red")):
            words, expected = column.words_of(clause), list(map(clause.score, found))
            assert column.scores(words, table.live) == expected
            assert column.having(words, table.live) == set(compress(table.live, expected))

    for _ in range(30):
        earlier, table = (table, dict(stored)), table.successor()
        rows = {
            PREFIX + encode_key(rng.randrange(12)): {"t": " ".join(rng.choices(WORDS, k=rng.randrange(5)))}
            for _ in range(3)
        }
        table.write({key: encode(one) if rng.random() < 0.8 else None for key, one in rows.items()})
        stored |= rows
        while table.build([definition], 50):
            pass
        require_scores(table, stored)
        if earlier[1]:
            require_scores(*earlier)
    table.write(dict.fromkeys(stored))
    (empty := WordColumn(definition)).extend([()] * len(table.contents))
    assert table.column(definition.name).size == empty.size
