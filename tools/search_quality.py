"""Compares the best ten of `search` with those of PostgreSQL's `ts_rank`, by nDCG on a collection with judged queries.

    python -m tools.search_quality --folder DIRECTORY

The directory has a collection in the format of SMART, such as Cranfield or CISI: documents, queries and judgements, in
files whose names have `.all`, `.qry` and `rel`. Both stores get the queries without stop words, and require all words.
Few documents have all words of a long question, so further rows take only some of them, and keep its judgements.
For a `known item`, the only relevant document is the one from which two words were drawn.

It needs psycopg and the programs of PostgreSQL.
"""

import re
from collections import Counter
from collections.abc import Callable, Iterable
from itertools import pairwise
from math import log2
from pathlib import Path
from random import Random
from statistics import fmean, stdev
from typing import Annotated, Final

from tools.harness import Bench, benchmark
from tools.harness.stores import Store
from zkv.documents.limits import SEARCH_CHARACTERS_MAX
from zkv.documents.text.languages import stop_words

Judged = list[tuple[list[str], set[int]]]  # the words of each query, and the relevant documents

_BEST: Final = 10
_KNOWN: Final = "a known item"
_TABLE: Final = """CREATE TABLE paper (id int, text text,
    words tsvector GENERATED ALWAYS AS (to_tsvector('english', text)) STORED)"""
_QUERY: Final = f"""SELECT id FROM paper, plainto_tsquery('english', %s) query
    WHERE words @@ query ORDER BY ts_rank(words, query) DESC, id LIMIT {_BEST}"""


@benchmark
def measure(
    bench: Bench,
    folder: Annotated[Path, "has the collection"] = Path(),
    most: Annotated[int, "queries of a row; it draws them if there are more"] = 2_500,
    seed: int = 1,
) -> None:
    """Compare the stores. The error of a lead is its standard error."""
    texts, queries = read_collection(folder, draw := Random(seed))
    postgres, papers = Store(bench, "postgres").postgres, Store(bench, "zkv", copies=1).client.documents("all").papers
    postgres.execute(_TABLE)
    postgres.cursor().executemany("INSERT INTO paper VALUES (%s, %s)", [*texts.items()])
    postgres.execute("CREATE INDEX ON paper USING gin (words)")
    papers.create_index([("text", "text")])
    papers.insert_many([{"_id": number, "text": text} for number, text in texts.items()])
    searches: dict[str, Callable[[str], list[int]]] = {
        "postgres": lambda text: [row[0] for row in postgres.execute(_QUERY, [text])],
        "zkv": lambda text: [one["_id"] for one in papers.search(text, limit=_BEST)],
    }
    for row, judged in queries.items():
        drawn, gains = draw.sample(judged, min(most, len(judged))), {}
        for side, search in searches.items():
            found = [search(" ".join(words)) for words, _ in drawn]
            gains[side] = [ndcg(best, relevant) for best, (_, relevant) in zip(found, drawn, strict=True)]
            bench.record(row, {"ndcg": fmean(gains[side]), "queries": len(drawn), "empty": found.count([])}, side)
        leads = [own - other for own, other in zip(gains["zkv"], gains["postgres"], strict=True)]
        bench.log(f"{row}: zkv leads by {fmean(leads):.4f}, with an error of {stdev(leads) / len(leads) ** 0.5:.4f}")
    means = {side: fmean(bench.figures[row][side]["ndcg"] for row in queries if row != _KNOWN) for side in searches}
    bench.at_least("zkv's mean of the judged rows, beside PostgreSQL's", means["zkv"], means["postgres"])


def ndcg(found: list[int], relevant: set[int]) -> float:
    """Return the discounted gain of the results, as a share of the highest possible one."""

    def gain(places: Iterable[int]) -> float:
        return sum(1 / log2(place + 2) for place in places)

    return gain(place for place, one in enumerate(found) if one in relevant) / gain(range(min(_BEST, len(relevant))))


def read_collection(folder: Path, draw: Random) -> tuple[dict[int, str], dict[str, Judged]]:
    """Return the texts by their numbers, and the queries of each row."""
    relevant: dict[int, set[int]] = {}
    for query, document, grade, *_ in filter(None, map(str.split, _read(folder, "*rel*").splitlines())):
        if grade != "-1":
            relevant.setdefault(int(query), set()).add(int(document))
    texts, questions = _texts(_read(folder, "*.all*")), _texts(_read(folder, "*.qry"))
    whole = [(_words(questions[number]), own) for number, own in relevant.items()]
    words = {number: _words(text) for number, text in texts.items()}
    counts = Counter(word for own in words.values() for word in own)

    def rarest(count: int) -> Judged:
        return [(sorted(filter(counts.get, own), key=counts.__getitem__)[:count], ids) for own, ids in whole]

    return texts, {
        "all words": [one for one in whole if len(" ".join(one[0])) <= SEARCH_CHARACTERS_MAX],
        "the 3 rarest words": rarest(3),
        "the 2 rarest words": rarest(2),
        "two neighbours": [([*pair], ids) for own, ids in whole for pair in pairwise(own)],
        "one word": [([word], ids) for own, ids in whole for word in own],
        _KNOWN: [(draw.sample(own, 2), {number}) for number, own in words.items() if own[1:]],
    }


def _read(folder: Path, pattern: str) -> str:
    (path,) = folder.glob(pattern, case_sensitive=False)
    return path.read_text()


def _texts(content: str) -> dict[int, str]:
    """Return the title and the body of each record. The judgements name a record by its place, not by its `.I`."""
    records = re.split(r"(?m)^\.I .*", content)[1:]
    fields = r"(?ms)^\.[TW] *$(.*?)(?=^\.[A-Z] *$|\Z)"
    return {place: " ".join(" ".join(re.findall(fields, one)).split()) for place, one in enumerate(records, 1)}


def _words(text: str) -> list[str]:
    """Return the different words in their order, without stop words."""
    return [word for word in dict.fromkeys(re.findall("[a-z]{2,}", text.lower())) if word not in stop_words("english")]
