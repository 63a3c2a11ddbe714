"""A search box: `search` beside PostgreSQL with GIN and `ts_rank`, and the cost of a text index for inserts.

A process answers from its copy only after many rounds, and never with ZKV_COPIES_MIB=0. No index has the dates.
"""

from datetime import UTC, datetime, timedelta
from functools import cache
from itertools import accumulate
from random import Random
from typing import Any, Final

from tools.harness.rows import Call, Row, filled, on_each
from tools.harness.stores import Store
from tools.survey.documents import by_own_client, ids, in_new_collection

_BEST: Final = 20
_START: Final = datetime(2026, 1, 1, tzinfo=UTC)
_TEXT: Final = [("body", "text")]
_TABLE: Final = """CREATE TABLE note (id int PRIMARY KEY, state text, body text, at timestamptz,
    words tsvector GENERATED ALWAYS AS (to_tsvector('english', body)) STORED)"""
_QUERY: Final = f"""SELECT id, state, body, at FROM note, to_tsquery('english', %s) query
    WHERE words @@ query AND state = coalesce(%s, state) ORDER BY {{}} DESC LIMIT {_BEST}"""
_SHARES: Final = {"invoice": 0.4, "refund": 0.4, "shipping": 0.05, "zebra": 0.0006}  # of the notes that have the word


def notes(count: int) -> list[dict[str, Any]]:
    """Return the same notes at each call. Each has 4 to 16 of 20,000 words, whose frequencies follow Zipf's law."""
    draw = Random(5)
    syllables = [first + second for first in "bdfgklmnprstvz" for second in "aeiou"]
    words = ["".join(draw.choices(syllables, k=draw.randint(2, 4))) + draw.choice("kmp") for _ in range(20_000)]
    weights = [*accumulate(1 / (rank + 10) for rank in range(len(words)))]  # the first ten would be stop words

    def body() -> str:
        text = draw.choices(words, cum_weights=weights, k=draw.randint(4, 16))
        for word, share in _SHARES.items():
            text += [word] * draw.choice((1, 1, 1, 2, 3)) * (draw.random() < share)
        return " ".join(draw.sample(text, len(text)))

    found = [{"_id": n, "state": "open" if draw.random() < 0.1 else "closed", "body": body()} for n in range(count)]
    minutes = draw.sample(range(count), count)
    return [one | {"at": _START + timedelta(minutes=at)} for one, at in zip(found, minutes, strict=True)]


@filled
def _table(store: Store) -> Any:
    store.postgres.execute(_TABLE)
    with store.postgres.cursor().copy("COPY note (id, state, body, at) FROM STDIN") as copy:
        for note in notes(store.size * 5 // 2):
            copy.write_row([*note.values()])
    store.postgres.execute("CREATE INDEX ON note USING gin (words)")
    store.postgres.execute("VACUUM ANALYZE note")
    return store.postgres


@filled
def _collection(store: Store) -> Any:
    collection = by_own_client(store).notes
    collection.create_index(_TEXT)
    collection.insert_many(notes(store.size * 5 // 2))
    return collection


def _selected(store: Store, order: str, query: str, state: str | None = None) -> list[int]:
    return [row[0] for row in _table(store).execute(_QUERY.format(order), (query, state), prepare=False)]


def _newest(word: str) -> Row:
    return {
        "postgres": lambda store: _selected(store, "at", word),
        "client": lambda store: ids(_collection(store).search(word).sort("at", -1).page(_BEST).items),
    }


def _search(typed: str, query: str, state: str | None = None) -> Row:
    """The stores rank differently. So they must agree on the number of results, and on the results if these are all."""

    def answer(found: list[int]) -> object:
        return sorted(found) if len(found) < _BEST else len(found)

    filter = {} if state is None else {"state": state}
    return {
        "postgres": lambda store: answer(_selected(store, "ts_rank(words, query)", query, state)),
        "client": lambda store: answer(ids(_collection(store).search(typed, filter).page(_BEST).items)),
    }


def _inserts(count: int) -> dict[str, Call]:
    new = cache(lambda: notes(count + 1))

    def under_index(work: Call) -> Call:
        return lambda db: in_new_collection(new()[:1], work, _TEXT)(db)

    return {
        "insert_many under a text index": under_index(lambda c: len(c.insert_many(new()[1:]).inserted_ids)),
        "50 inserts under a text index": under_index(lambda c: [c.insert_one(one).inserted_id for one in new()[1:51]]),
    }


def rows(size: int) -> dict[str, Row]:
    """Return searches in 2.5 times `size` notes, and inserts."""
    return {
        "a common word": _search("invoice", "invoice"),
        "two common words": _search("invoice refund", "invoice & refund"),
        "a prefix": _search("shi", "shi:*"),
        "a prefix of many words": _search("ba", "ba:*"),
        "a word and a prefix": _search("invoice refu", "invoice & refu:*"),
        "a rare word and a common one": _search("zebra invoice", "zebra & invoice"),
        "a common word and a filter": _search("invoice", "invoice", "open"),
        "a common word, newest first": _newest("invoice"),
    } | on_each({"mongodb": by_own_client, "client": by_own_client}, _inserts(size // 20))
