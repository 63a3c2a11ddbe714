"""An app that runs on each Python. `python -m tests.pythons.desk STEP...` runs steps, and DESK names the app."""

import os
import sys
import typing
from dataclasses import dataclass
from datetime import date
from itertools import count

import zkv

OWN = sys.version_info.minor
NUMBERS = count()


@dataclass
class Ticket:
    subject: str
    python: int


app = zkv.App(os.environ["DESK"])
INDEXES = [zkv.Index([("subject", "text")]), zkv.Index("python")]
of_hosts = app.collection("of_hosts", Ticket, indexes=INDEXES)  # the first write builds the indexes
of_apps = app.collection("of_apps", Ticket, indexes=INDEXES)


@app.task
def answer(ticket: Ticket) -> tuple[Ticket, int]:
    return ticket, OWN


@app.memoize(ttl_s=600)
def first_python(options: object) -> int:
    return OWN


@app.memoize(ttl_s=600)
def numbered(options: object) -> int:
    return next(NUMBERS)


def pythons_that_wrote(tickets, search: str) -> list[int]:
    return sorted(one.python for one in tickets.find({"$text": {"$search": search}}))


def begin_on_host() -> None:
    of_hosts.insert_many([Ticket("Late invoices", OWN), Ticket("Spam", OWN)])
    assert first_python({"a": date(2027, 1, 1)}) == 14


def use_on_newest() -> None:
    assert OWN >= 15
    of_apps.insert_many([Ticket("Late invoices", OWN), Ticket("Spam", OWN)])
    write_to(of_hosts)
    assert first_python({"a": date(2027, 1, 1)}) == 14
    answer.using(id="question").enqueue(Ticket("Why?", OWN))
    report = app.sql("SELECT python, count(*) AS tickets FROM of_hosts GROUP BY python ORDER BY python")
    assert report.to_list() == [{"python": 14, "tickets": 1}, {"python": OWN, "tickets": 1}]


def write_to(tickets) -> None:
    """Change a text index that the other Python has built."""
    tickets.insert_one(Ticket("An invoiced order", OWN))
    assert tickets.delete_one({"subject": "Spam"}).deleted_count == 1
    assert len(set(pythons_that_wrote(tickets, "invoicing"))) == 2
    assert pythons_that_wrote(tickets, "spam") == []
    assert len(list(tickets.find({"python": 14}))) == 1


def end_on_host() -> None:
    write_to(of_apps)
    ticket, worker = answer.job("question").result(timeout_s=30)
    assert (ticket, worker > 14) == (Ticket("Why?", worker), True)


def use_new_types() -> None:
    frozen = sys.modules["builtins"].frozendict

    class Dates(typing.TypedDict, extra_items=date):
        name: str

    @dataclass
    class Plan:
        dates: Dates
        sizes: frozen[str, int]

    arguments = [frozen(a=1, b=2), frozen(b=2, a=1), frozen(a=1), {"a": 1}, frozen(a=frozen(a=1))]
    assert [*map(numbered, arguments)] == [0, 0, 1, 2, 3]
    plan = Plan({"name": "move", "due": date(2027, 1, 2)}, frozen(a=1))
    plans, table = app.collection("plans", Plan), app.client.table("default", codec=Plan)
    plans.insert_one(plan)
    table.put("plan", plan)
    assert plans.find_one({"dates.due": date(2027, 1, 2)}) == table.get("plan") == plan


if __name__ == "__main__":
    for step in sys.argv[1:]:
        globals()[step]()
