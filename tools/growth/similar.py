"""Measures the guide's recipe "Similar documents": python -m tools.growth.similar

One tenant has the vectors, on one node. The first report loads the copy. Each round then runs the report, replaces a
vector, and runs it for another document. The last result must equal that of a comparison in Python.
"""

import math
import sys
import time
from dataclasses import dataclass
from itertools import batched
from random import Random

import zkv
from tools.harness import Bench, Figures, benchmark


@dataclass
class Answer:
    """A document of the recipe."""

    id: int
    vector: list[float]


@benchmark
def measure(bench: Bench, documents: int = 20_000, numbers: int = 384, rounds: int = 15) -> None:
    """Use the default settings of an app."""
    rng, app = Random(1), zkv.App("growth", bench.cluster(1).address)
    bench.enter(app.client)
    answers = app.collection("answers", Answer, per_tenant=True)
    stored = [Answer(id, [rng.gauss() for _ in range(numbers)]) for id in range(documents)]
    found: list[int] = []

    def report_ms(own: Answer) -> float:
        began_s = time.monotonic()
        query = t"""SELECT id, list_cosine_distance(vector, {own.vector}) AS distance FROM answers
                    WHERE id != {own.id} ORDER BY distance LIMIT 5"""
        found[:] = [row["id"] for row in app.sql(query).to_list()]
        return (time.monotonic() - began_s) * 1_000

    def one_round() -> Figures:
        warm_ms, changed = report_ms(asked[-1]), asked.pop()
        changed.vector = [number + rng.gauss() for number in asked[-1].vector]
        answers.replace_one({"id": changed.id}, changed)
        return {"warm_ms": warm_ms, "after_a_write_ms": report_ms(asked[-1])}

    asked = rng.sample(stored, rounds + 1)
    app.tenants.create("large")
    with app.tenant("large"):
        for batch in batched(stored, 500, strict=False):
            answers.insert_many(batch)
        bench.record("the first report", {"ms": report_ms(stored[0])})
        bench.compare("later reports", {"zkv": one_round}, rounds)
    (own,) = asked
    stored.remove(own)
    stored.sort(key=lambda one: -math.sumprod(one.vector, own.vector) / math.hypot(*one.vector))
    if found != [one.id for one in stored[:5]]:
        sys.exit(f"the report is wrong: {found}")
